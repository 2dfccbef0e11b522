//! From a query's bytes to a response that fits its transport.

use std::collections::HashSet;
use std::net::IpAddr;

use hickory_proto::op::{Edns, Message, MessageType, Metadata, OpCode, ResponseCode};
use hickory_proto::rr::{DNSClass, RecordType};
use rand::seq::SliceRandom;
use registry_catalog::Catalog;

use super::zone::{self, Answer, Zone};
use crate::names::Names;

const HEADER_BYTES: usize = 12;
/// As in Consul: a client that asks over UDP without EDNS gets a random few.
const PLAIN_UDP_ANSWERS_MAX: usize = 3;
const PLAIN_UDP_BYTES: usize = 512;
/// The largest datagram.
const EDNS_BYTES_MAX: u16 = 65_507;
/// Longer queries are cut, and so malformed.
pub(super) const QUERY_BYTES_MAX: usize = 4096;
/// The shortest record: a compressed name and an IPv4 address.
const RECORD_BYTES_MIN: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    Udp,
    Tcp,
}

/// `None` if the bytes deserve no response. Without a catalog the response is SERVFAIL.
pub(super) fn respond(
    catalog: Option<&Catalog>,
    names: &Names,
    bytes: &[u8],
    transport: Transport,
    client: IpAddr,
) -> Option<Message> {
    let Ok(request) = Message::from_vec(bytes) else {
        let is_query = bytes.len() >= HEADER_BYTES && bytes[2] & 0x80 == 0;
        let id = u16::from_be_bytes(*bytes.first_chunk()?);
        return is_query.then(|| Message::error_msg(id, OpCode::Query, ResponseCode::FormErr));
    };
    if request.metadata.message_type != MessageType::Query {
        return None;
    }
    let mut response = Message::response(request.metadata.id, request.metadata.op_code);
    response.metadata = Metadata::response_from_request(&request.metadata);
    if request.edns.is_some() {
        let mut edns = Edns::new();
        edns.set_max_payload(QUERY_BYTES_MAX as u16);
        response.set_edns(edns);
    }
    let [query] = &request.queries[..] else {
        response.metadata.response_code = ResponseCode::FormErr;
        return Some(response);
    };
    response.add_query(query.clone());
    let is_ours = zone::labels_below(&query.name, names).is_some();
    response.metadata.response_code = match catalog {
        _ if request.metadata.op_code != OpCode::Query => ResponseCode::NotImp,
        _ if request.version() > 0 => ResponseCode::BADVERS,
        _ if query.query_class != DNSClass::IN || !(is_ours || query.query_type == RecordType::PTR) => {
            ResponseCode::Refused
        }
        None => ResponseCode::ServFail,
        Some(catalog) => {
            let bytes_max = usize::from(if transport == Transport::Udp {
                request.max_payload().min(EDNS_BYTES_MAX)
            } else {
                u16::MAX
            });
            let is_sample = transport == Transport::Udp && request.edns.is_none();
            let (count_max, salt) = if is_sample {
                (PLAIN_UDP_ANSWERS_MAX, rand::random())
            } else {
                (bytes_max / RECORD_BYTES_MIN, 0)
            };
            let zone = Zone { catalog, names, count_max, order: (client, salt), depth: 0 };
            let answers = zone.look_up(&query.name, query.query_type);
            let code = match answers {
                Some(_) => ResponseCode::NoError,
                None if is_ours => ResponseCode::NXDomain,
                None => ResponseCode::Refused,
            };
            response.metadata.authoritative = code != ResponseCode::Refused;
            match answers {
                Some(answers) if !answers.is_empty() => {
                    let is_whole = fill(&mut response, &answers, bytes_max);
                    // HAProxy offers 512 bytes by default, never asks again over TCP, and discards address records that come with TC.
                    let can_retry = transport == Transport::Udp
                        && !is_sample
                        && (bytes_max > PLAIN_UDP_BYTES || query.query_type == RecordType::SRV);
                    response.metadata.truncation = response.answers.is_empty() || (!is_whole && can_retry);
                }
                _ => response.authorities.extend(zone.soa().filter(|_| is_ours)),
            }
            code
        }
    };
    Some(response)
}

/// Adds all answers in random order, if need be without the addresses of their targets. If they do not fit, it adds the first ones, so
/// that a client keeps seeing the same instances, and returns false.
fn fill(response: &mut Message, answers: &[Answer], bytes_max: usize) -> bool {
    let mut fits = |count: usize, with_additionals: bool| {
        let mut seen = HashSet::new();
        let additionals =
            answers[..count].iter().filter(|_| with_additionals).flat_map(|answer| &answer.additionals);
        response.additionals = additionals
            .filter(|record| seen.insert((&record.name, record.data.ip_addr())))
            .cloned()
            .collect();
        response.answers = answers[..count].iter().map(|answer| answer.record.clone()).collect();
        is_within(response, bytes_max)
    };
    if !fits(answers.len(), true) && !fits(answers.len(), false) {
        let count = Vec::from_iter(1..answers.len()).partition_point(|count| fits(*count, true));
        fits(count, true);
        return false;
    }
    // An alias must precede its addresses, and the order can change how well names compress.
    let mut shuffled = response.clone();
    let aliases =
        answers.iter().take_while(|answer| answer.record.record_type() == RecordType::CNAME).count();
    shuffled.answers[aliases..].shuffle(&mut rand::rng());
    if is_within(&shuffled, bytes_max) {
        *response = shuffled;
    }
    true
}

/// The encoder itself drops what exceeds the largest message, and sets TC.
fn is_within(message: &Message, bytes_max: usize) -> bool {
    message.to_vec().is_ok_and(|bytes| bytes.len() <= bytes_max && bytes[2] & 0x02 == 0)
}
