//! Which chains are accepted and which are refused: from clients and from servers, in TLS 1.2 and 1.3.

use std::sync::Arc;

use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConnection, ServerConnection};
use tls::{Options, Tls, Version, rustls};
use x509_parser::asn1_rs::{Any, FromDer};

use crate::pki::*;
use crate::{greet, shake};

const UNTRUSTED: &str = "not signed by a trusted CA";
const VERSIONS: [Version; 2] = [Version::Tls12, Version::Tls13];

#[test]
fn what_openssl_makes_by_default_is_accepted() {
    let root = ca("root").self_signed();
    assert_eq!(as_client(&[&root], &[&bare("ann", 1).by(&root)]), Ok(Some("ann".to_owned())));
    accepted(&[&root], &[&leaf("marked as a CA").with(is_ca(None)).by(&root)]);
    accepted(&[&root], &[&leaf("root").by(&root)]);
    let old_root = bare("version 1 root", 1).self_signed();
    accepted(&[&old_root], &[&leaf("ann").by(&old_root)]);
    let one = leaf("one for all").with(is_ca(None)).self_signed();
    accepted(&[&one], &[&one]);
}

#[test]
fn a_trusted_certificate_is_accepted_by_itself_and_still_checked() {
    let pinned = leaf("ann").by(&ca("unknown").self_signed());
    accepted(&[&pinned], &[&pinned]);
    let one = leaf("one").with(is_ca(None)).self_signed();
    refused(&[&one], &[&leaf("one").with(is_ca(None)).self_signed()], UNTRUSTED);
    let expired = Draft { validity: PAST, ..leaf("one") }.self_signed();
    refused(&[&expired], &[&expired], "has expired");
    let for_code = leaf("one").with(purpose(CODE_SIGNING)).self_signed();
    refused(&[&for_code], &[&for_code], "extended key usage");
}

#[test]
fn intermediates_may_come_in_any_order_and_with_others() {
    let root = ca("root").self_signed();
    let upper = ca("upper").by(&root);
    let lower = ca("lower").by(&upper);
    let ann = leaf("ann").by(&lower);
    accepted(&[&root], &[&ann, &lower, &upper]);
    accepted(&[&root], &[&ann, &root, &upper, &ca("lower").self_signed(), &lower, &ann]);
    accepted(&[&lower], &[&ann]);
    refused(&[&root], &[&ann, &lower], UNTRUSTED);
    refused(&[&ca("other").self_signed()], &[&ann, &lower, &upper, &root], UNTRUSTED);
}

#[test]
fn one_valid_path_is_enough_while_a_ca_is_replaced() {
    let old = Draft { validity: PAST, ..ca("root") }.self_signed();
    let renewed = Draft { key: old.draft.key.clone(), ..ca("root") }.self_signed();
    let rekeyed = ca("root").self_signed();
    accepted(&[&old, &rekeyed, &renewed], &[&leaf("ann").by(&old)]);
    refused(&[&old, &rekeyed], &[&leaf("ann").by(&old)], "of a CA in the chain expired");
}

#[test]
fn every_signature_is_checked() {
    let (root, impostor) = (ca("root").self_signed(), ca("root").self_signed());
    refused(&[&root], &[&leaf("ann").by(&impostor), &impostor], "another key signed it");
    assert!(as_client(&[&root], &[&bare("ann", 1).by(&impostor)]).unwrap_err().contains(UNTRUSTED));
    let (real, forged) = (ca("middle").by(&root), ca("middle").by(&impostor));
    refused(&[&root], &[&leaf("ann").by(&forged), &forged, &real], UNTRUSTED);
    refused(&[&root], &[&Draft { algorithm: ECDSA_SHA1, ..leaf("ann") }.by(&root)], "such as SHA-1");
}

#[test]
fn the_signed_and_the_unsigned_name_of_the_algorithm_must_agree() {
    const ECDSA_SHA384: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 3];
    let (root, files) = (ca("root").self_signed(), Files::new());
    let mut ann = Draft { algorithm: ECDSA_SHA384, ..leaf("ann") }.by(&root);
    // The key signs with SHA-256; make the outer name say so.
    let outer = ann.der.windows(ECDSA_SHA384.len()).rposition(|bytes| bytes == ECDSA_SHA384).unwrap();
    ann.der[outer + ECDSA_SHA384.len() - 1] = 2;
    let reason =
        present_unchecked(&Tls::accepting(files.trusting(&[&root])).unwrap(), &ann.der, &ann).unwrap_err();
    assert!(reason.contains("two different signature algorithms"), "{reason}");
}

#[test]
fn a_short_rsa_key_is_refused_by_its_size() {
    let (root, files) = (ca("root").self_signed(), Files::new());
    let rsa = sequence(&[der(6, &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1]), der(5, &[])]);
    let numbers = sequence(&[der(2, &[&[0][..], &[0xff; 128]].concat()), der(2, &[1, 0, 1])]);
    let other_public_key = Some(sequence(&[rsa, der(3, &[&[0][..], &numbers].concat())]));
    let weak = Draft { other_public_key, ..ca("weak") }.by(&root);
    let cause = "\"CN=weak\" has an RSA key of 1024 bits";
    let server = Tls::accepting(files.trusting(&[&root])).unwrap();
    assert!(present_unchecked(&server, &weak.der, &weak).unwrap_err().contains(cause));
    assert!(Tls::dialing(files.presenting(&[&weak])).unwrap_err().to_string().contains(cause));
    refused(&[&weak], &[&leaf("ann").by(&weak)], cause);
}

/// Also shows that no damaged certificate makes the verifier panic.
#[test]
fn no_byte_of_a_certificate_can_be_changed() {
    let (root, files) = (ca("root").self_signed(), Files::new());
    let server = Tls::accepting(files.trusting(&[&root])).unwrap();
    for ann in [bare("ann", 1).by(&root), leaf("ann").with(purpose(CLIENT_AUTH)).by(&root)] {
        assert!(present_unchecked(&server, &ann.der, &ann).is_ok());
        // The signed part and the signature; the headers around them say nothing.
        let content = Any::from_der(&ann.der).unwrap().1.data;
        let (len, unsigned) = (ann.der.len(), Any::from_der(content).unwrap().0);
        for at in (len - content.len()..len - unsigned.len()).chain(len - 60..len) {
            let mut changed = ann.der.clone();
            changed[at] ^= 1 << (at % 8);
            assert!(present_unchecked(&server, &changed, &ann).is_err(), "byte {at}");
        }
        assert!(present_unchecked(&server, &[&ann.der[..], &[0]].concat(), &ann).is_err());
    }
}

#[test]
fn a_certificate_is_worth_nothing_without_its_key() {
    let (root, files) = (ca("root").self_signed(), Files::new());
    let (one, thief) = (leaf("one").self_signed(), leaf("thief").self_signed());
    for version in VERSIONS {
        let options = Options { max_version: Some(version), ..files.trusting(&[&root, &one]) };
        let server = Tls::accepting(options.clone()).unwrap();
        for stolen in [&bare("ann", 1).by(&root), &one, &root] {
            let reason = present_unchecked(&server, &stolen.der, &thief).unwrap_err();
            assert_eq!(reason, "server: the certificate was presented without proof of its private key");
        }
        let mut impostor = (*Tls::accepting(files.presenting(&[&thief])).unwrap().latest()).clone();
        impostor.cert_resolver = identity(&one.der, &thief);
        let dials =
            ClientConnection::new(Tls::dialing(options).unwrap().latest(), "localhost".try_into().unwrap());
        let reason = greet(dials.unwrap(), ServerConnection::new(Arc::new(impostor)).unwrap()).unwrap_err();
        assert_eq!(reason, "client: the certificate was presented without proof of its private key");
    }
}

#[test]
fn every_date_is_checked() {
    let root = ca("root").self_signed();
    for (validity, cause) in [(PAST, "expired"), (FUTURE, "is not valid before")] {
        refused(&[&root], &[&Draft { validity, ..leaf("ann") }.by(&root)], cause);
        let old = Draft { validity, ..bare("ann", 1) }.by(&root);
        assert!(as_client(&[&root], &[&old]).unwrap_err().contains(cause));
        let middle = Draft { validity, ..ca("middle") }.by(&root);
        refused(&[&root], &[&leaf("ann").by(&middle), &middle], cause);
        refused(&[&middle], &[&leaf("ann").by(&middle)], cause);
    }
}

#[test]
fn only_a_ca_may_sign() {
    let root = ca("root").self_signed();
    let not_ca = bare("eve", 3).with(extension(19, true, &sequence(&[])));
    for eve in [bare("eve", 1), bare("eve", 2), leaf("eve"), not_ca.clone()] {
        let eve = eve.by(&root);
        refused(&[&root], &[&leaf("root").by(&eve), &eve], "\"CN=eve\" signed another one, but is not a CA");
    }
    for pinned in [leaf("eve").self_signed(), not_ca.self_signed()] {
        refused(&[&pinned], &[&leaf("root").by(&pinned)], "is not a CA");
    }
    let only_signatures = ca("middle").with(extension(15, true, &der(3, &[7, 0x80]))).by(&root);
    refused(&[&root], &[&leaf("ann").by(&only_signatures), &only_signatures], "lacks keyCertSign");
    refused(&[&only_signatures], &[&leaf("ann").by(&only_signatures)], "lacks keyCertSign");
    let claims_ca = bare("eve", 1).with(is_ca(None)).by(&root);
    refused(&[&root], &[&leaf("root").by(&claims_ca), &claims_ca], UNTRUSTED);
}

#[test]
fn the_path_length_is_limited_as_the_cas_say() {
    let root = bare("root", 3).with(is_ca(Some(1))).self_signed();
    let upper = ca("upper").by(&root);
    let lower = ca("lower").by(&upper);
    accepted(&[&root], &[&leaf("ann").with(is_ca(None)).by(&upper), &upper]);
    refused(&[&root], &[&leaf("ann").by(&lower), &lower, &upper], "at most 1 intermediate");
}

#[test]
fn the_extended_key_usage_must_allow_the_role_all_the_way_up() {
    let root = ca("root").self_signed();
    accepted(&[&root], &[&leaf("ann").with(purpose(ANY_PURPOSE)).by(&root)]);
    let [client, server] = [CLIENT_AUTH, SERVER_AUTH].map(|oid| leaf("ann").with(purpose(oid)).by(&root));
    assert!(as_client(&[&root], &[&client]).is_ok() && as_server(&[&root], &[&server]).is_ok());
    assert!(as_client(&[&root], &[&server]).unwrap_err().contains("lacks clientAuth"));
    assert!(as_server(&[&root], &[&client]).unwrap_err().contains("lacks serverAuth"));
    let middle = ca("middle").with(purpose(CODE_SIGNING)).by(&root);
    refused(
        &[&root],
        &[&leaf("ann").with(purpose(ANY_PURPOSE)).by(&middle), &middle],
        "\"CN=middle\" may not",
    );
    refused(&[&middle], &[&leaf("ann").by(&middle)], "\"CN=middle\" may not");
}

#[test]
fn name_constraints_bind_everything_below_a_ca() {
    let root = ca("root").self_signed();
    for (constraint, is_allowed) in [
        (permits("LocalHost"), true),
        (excludes("example.com"), true),
        (permits("example.com"), false),
        (excludes("localhost"), false),
    ] {
        let upper = ca("upper").with(constraint).by(&root);
        let lower = ca("lower").by(&upper);
        let chain = [&leaf("ann").by(&lower), &lower, &upper];
        for trusted in [&root, &upper] {
            match is_allowed {
                true => accepted(&[trusted], &chain),
                false => refused(&[trusted], &chain, "is for localhost, which the name constraints"),
            }
        }
    }
}

#[test]
fn extensions_that_cannot_be_enforced_are_not_ignored() {
    let (root, files) = (ca("root").self_signed(), Files::new());
    let unknown = |is_critical| extension(99, is_critical, &der(5, &[]));
    accepted(&[&root], &[&leaf("ann").with(unknown(false)).by(&root)]);
    refused(&[&root], &[&leaf("ann").with(unknown(true)).by(&root)], "not supported (2.5.29.99)");
    let by_directory = sequence(&[der(0xa0, &sequence(&[der(0xa4, &root.draft.subject)]))]);
    for critical in [unknown(true), extension(30, true, &by_directory)] {
        let middle = ca("middle").with(critical).by(&root);
        refused(&[&root], &[&leaf("ann").by(&middle), &middle], "critical extension");
    }
    let server = Tls::accepting(files.trusting(&[&root])).unwrap();
    let broken_exclusion = extension(30, false, &sequence(&[der(0xa1, &der(5, &[]))]));
    for malformed in [alternative_name("twice"), extension(37, false, &der(5, &[])), broken_exclusion] {
        let ann = leaf("ann").with(malformed).by(&root);
        assert!(present_unchecked(&server, &ann.der, &ann).unwrap_err().contains("is malformed"));
    }
}

#[test]
fn a_server_needs_its_host_among_its_alternative_names() {
    let root = ca("root").self_signed();
    let why = |server: Draft| as_server(&[&root], &[&server.by(&root)]).unwrap_err();
    assert!(why(bare("localhost", 1)).contains("the common name does not count"));
    let elsewhere = bare("localhost", 3).with(alternative_name("db.example.com"));
    assert!(why(elsewhere).ends_with("name localhost: its subject alternative names are db.example.com"));
}

#[test]
fn the_lists_of_allowed_names_hold_for_version_1_too() {
    let (root, files) = (ca("root").self_signed(), Files::new());
    let by_name = Options { allowed_common_names: vec!["ann".to_owned()], ..files.trusting(&[&root]) };
    let by_host = Options { allowed_hostnames: vec!["ann".to_owned()], ..files.trusting(&[&root]) };
    let [ann, bob] = ["ann", "bob"].map(|name| files.presenting(&[&bare(name, 1).by(&root)]));
    assert!(handshake(&by_name, &ann).is_ok());
    assert!(
        handshake(&by_name, &bob).unwrap_err().contains("\"CN=bob\" has a common name that is not allowed")
    );
    assert!(handshake(&by_host, &ann).unwrap_err().contains("not valid for name ann"));
}

#[test]
fn the_user_is_the_last_common_name_in_any_string_type() {
    let root = ca("root").self_signed();
    for (names, user) in [
        (vec![der(0x13, b"root"), der(0x0c, b"ann")], "ann"),
        (vec![der(0x14, b"j\xf6rg")], "jörg"),
        (vec![der(0x1e, b"\0a\0n\0n")], "ann"),
    ] {
        let certificate = Draft { subject: subject(&names), ..leaf("") }.by(&root);
        assert_eq!(as_client(&[&root], &[&certificate]), Ok(Some(user.to_owned())));
    }
}

#[test]
fn revocation_reaches_every_kind_of_certificate() {
    let (root, other, files) = (ca("root").self_signed(), ca("other").self_signed(), Files::new());
    let middle = Draft { serial: 2, ..ca("middle") }.by(&root);
    let ann = Draft { serial: 3, ..bare("ann", 1) }.by(&middle);
    let one = leaf("one").self_signed();
    let is_revoked = |lists: &[Vec<u8>], trusted: &Issued, chain: &[&Issued]| {
        let options = Options { crl_file: files.write(lists.concat()), ..files.trusting(&[trusted]) };
        let refusal = handshake(&options, &files.presenting(chain)).err();
        refusal.inspect(|reason| assert_eq!(reason, "server: the certificate is revoked")).is_some()
    };
    let chain = [&ann, &middle];
    assert!(is_revoked(&[middle.revoke(&[3])], &root, &chain));
    assert!(is_revoked(&[root.revoke(&[2])], &root, &chain));
    assert!(is_revoked(&[root.revoke(&[2])], &middle, &[&ann]));
    assert!(is_revoked(&[one.revoke(&[1])], &one, &[&one]));
    assert!(is_revoked(&[middle.revoke(&[9]), middle.revoke(&[3])], &root, &chain));
    // As in etcd, a single list counts whoever issued it.
    assert!(is_revoked(&[other.revoke(&[3])], &root, &chain));
    // The same serial numbers, of other issuers.
    assert!(!is_revoked(&[middle.revoke(&[1, 2])], &root, &chain));
    assert!(!is_revoked(&[root.revoke(&[1, 3]), middle.revoke(&[9])], &root, &chain));
}

#[test]
fn certificates_that_sign_each_other_cause_bounded_work() {
    let first = ca("loop").self_signed();
    let ring: Vec<_> = (2..30).map(|serial| Draft { serial, ..first.draft.clone() }.self_signed()).collect();
    let ann = leaf("ann").by(&first);
    let chain: Vec<_> = [&ann].into_iter().chain(&ring).collect();
    refused(&[&ca("root").self_signed()], &chain, "too many certificates");
}

#[track_caller]
fn accepted(trusted: &[&Issued], chain: &[&Issued]) {
    assert_eq!((as_client(trusted, chain).err(), as_server(trusted, chain).err()), (None, None));
}

#[track_caller]
fn refused(trusted: &[&Issued], chain: &[&Issued], cause: &str) {
    for (result, verifier) in [(as_client(trusted, chain), "server"), (as_server(trusted, chain), "client")] {
        let reason = result.unwrap_err();
        assert!(reason.starts_with(verifier) && reason.contains(cause), "{reason}");
    }
}

fn as_client(trusted: &[&Issued], chain: &[&Issued]) -> Result<Option<String>, String> {
    let files = Files::new();
    handshake(&files.trusting(trusted), &files.presenting(chain))
}

fn as_server(trusted: &[&Issued], chain: &[&Issued]) -> Result<Option<String>, String> {
    let files = Files::new();
    handshake(&files.presenting(chain), &files.trusting(trusted))
}

/// The outcome, which must be the same in both versions of TLS.
pub fn handshake(server: &Options, client: &Options) -> Result<Option<String>, String> {
    let client = Tls::dialing(client.clone()).unwrap();
    let [old, new] = VERSIONS.map(|version| {
        let server = Tls::accepting(Options { max_version: Some(version), ..server.clone() }).unwrap();
        shake(&server, &client, "localhost")
    });
    assert_eq!(old, new);
    new
}

/// Presents any bytes as a client's certificate, and signs with the key of `holder`.
fn present_unchecked(
    server: &Tls<rustls::ServerConfig>,
    certificate: &[u8],
    holder: &Issued,
) -> Result<Option<String>, String> {
    let careless = Tls::dialing(Options { skips_verification: true, ..Options::default() }).unwrap();
    let mut client = (*careless.latest()).clone();
    client.client_auth_cert_resolver = identity(certificate, holder);
    let dials = ClientConnection::new(Arc::new(client), "localhost".try_into().unwrap()).unwrap();
    greet(dials, ServerConnection::new(server.latest()).unwrap())
}

fn identity(certificate: &[u8], holder: &Issued) -> Arc<SingleCertAndKey> {
    let key = any_supported_type(&PrivateKeyDer::Pkcs8(holder.draft.key.serialize_der().into())).unwrap();
    Arc::new(CertifiedKey::new(vec![certificate.to_vec().into()], key).into())
}
