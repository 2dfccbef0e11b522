//! Writes requests, for the clients of the simulator and of tests.

use super::jute::Encode;
use super::records::Acl;
use super::reply::{put_multi_end, put_multi_header};
use super::request::{Operation, Read, Request, Write};

impl Request<'_> {
    /// Appends a packet.
    pub fn encode(&self, xid: i32, out: &mut Vec<u8>) {
        out.packet(|out| {
            out.int(xid);
            out.int(self.opcode());
            match self {
                Request::Write(write) => put_write(out, write),
                Request::Read(read) => put_read(out, read),
                Request::Sync { path } => out.string(path),
                Request::Auth { scheme, secret } => {
                    out.int(0);
                    out.string(scheme);
                    out.buffer(*secret);
                }
                Request::Sasl { token } => out.buffer(Some(token)),
                Request::Ping | Request::Unknown(_) => {}
            }
        });
    }
}

fn put_write(out: &mut Vec<u8>, write: &Write<'_>) {
    match write {
        Write::Single(operation) => put_operation(out, operation),
        Write::Multi(operations) => {
            for operation in operations {
                put_multi_header(out, operation.opcode(), -1);
                put_operation(out, operation);
            }
            put_multi_end(out);
        }
        Write::SetAcl { path, acl, version } => {
            out.string(path);
            Acl::encode_list(acl, out);
            out.int(*version);
        }
        Write::Reconfig => {
            for servers in [None; 3] {
                out.buffer(servers);
            }
            out.long(-1);
        }
        Write::CloseSession => {}
    }
}

fn put_operation(out: &mut Vec<u8>, operation: &Operation<'_>) {
    match operation {
        Operation::Create(create) => {
            out.string(&create.path);
            out.buffer(create.data);
            Acl::encode_list(&create.acl, out);
            out.int(create.flags);
            if let Some(ttl_ms) = create.ttl_ms {
                out.long(ttl_ms);
            }
        }
        Operation::Delete { path, version } | Operation::Check { path, version } => {
            out.string(path);
            out.int(*version);
        }
        Operation::SetData { path, data, version } => {
            out.string(path);
            out.buffer(*data);
            out.int(*version);
        }
    }
}

fn put_read(out: &mut Vec<u8>, read: &Read<'_>) {
    match read {
        Read::Exists { path, watch }
        | Read::GetData { path, watch }
        | Read::GetChildren { path, watch, .. } => {
            out.string(path);
            out.bool(*watch);
        }
        Read::GetAcl { path }
        | Read::GetAllChildrenNumber { path }
        | Read::GetEphemerals { prefix: path } => {
            out.string(path);
        }
        Read::Multi(reads) => {
            for read in reads {
                put_multi_header(out, read.opcode(), -1);
                put_read(out, read);
            }
            put_multi_end(out);
        }
        Read::WhoAmI => {}
        Read::AddWatch { path, mode: kind }
        | Read::CheckWatches { path, kind }
        | Read::RemoveWatches { path, kind } => {
            out.string(path);
            out.int(*kind);
        }
        Read::SetWatches(set) => {
            out.long(set.zxid);
            for paths in [&set.data, &set.exist, &set.child, &set.persistent, &set.recursive] {
                out.vector(paths, |out, path| out.string(path));
            }
        }
    }
}
