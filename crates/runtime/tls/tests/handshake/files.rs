//! Files as tools and editors save them are read, or refused with the cause.

use std::rc::Rc;

use rcgen::KeyPair;
use tls::{Options, Tls};
use x509_parser::asn1_rs::{Any, FromDer};

use crate::chains::handshake;
use crate::pki::*;

#[test]
fn a_port_accepts_the_clients_of_another_if_they_share_a_ca_and_it_checks_no_names() {
    let (one, other, files) = (ca("one").self_signed(), ca("other").self_signed(), Files::new());
    let member = leaf("member").by(&one);
    let both = files.write(bundle(&[&member]) + &member.draft.key.serialize_pem());
    let port = |trusted: String, allowed_common_names: Vec<String>| {
        let (cert_file, key_file, trusted_ca_file) = (both.clone(), both.clone(), files.write(trusted));
        Tls::accepting(Options {
            cert_file,
            key_file,
            trusted_ca_file,
            allowed_common_names,
            ..Options::default()
        })
        .unwrap()
    };
    let clients = port(bundle(&[&one]), Vec::new());
    assert!(port(bundle(&[&other, &one]), Vec::new()).accepts_clients_of(&clients));
    assert!(!port(bundle(&[&other]), Vec::new()).accepts_clients_of(&clients));
    assert!(!port(bundle(&[&one]), vec!["member".to_owned()]).accepts_clients_of(&clients));
}

#[test]
fn pem_is_read_however_it_was_saved() {
    let (root, files) = (ca("root").self_signed(), Files::new());
    let middle = ca("middle").by(&root);
    let ann = leaf("ann").by(&middle);
    let savers: [fn(&str) -> Vec<u8>; 7] = [
        |text| text.replace("-----BEGIN", "\u{feff}-----BEGIN").into(),
        |text| text.replace('\n', "\r\n").into(),
        |text| text.replace('\n', " \n\t  ").into(),
        |text| text.replace("-----\n-----", "----------").trim_end().into(),
        |text| [b"Bag Attributes\n  friendlyName: j\xf6rg\n", text.as_bytes()].concat(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    for (number, save) in savers.into_iter().enumerate() {
        let both = files.write(save(&(bundle(&[&ann, &middle]) + &ann.draft.key.serialize_pem())));
        let options = Options {
            cert_file: both.clone(),
            key_file: both,
            trusted_ca_file: files.write(save(&bundle(&[&ca("other").self_signed(), &root]))),
            crl_file: files.write(save(&pem("X509 CRL", &root.revoke(&[9])))),
            requires_certificate: true,
            ..Options::default()
        };
        assert_eq!(handshake(&options, &options), Ok(Some("ann".to_owned())), "way {number}");
    }
}

#[test]
fn keys_of_every_type_are_read_whatever_their_label() {
    let (root, files) = (ca("root").self_signed(), Files::new());
    let server = files.trusting(&[&root]);
    for algorithm in [
        &rcgen::PKCS_RSA_SHA256,
        &rcgen::PKCS_ECDSA_P384_SHA384,
        &rcgen::PKCS_ECDSA_P521_SHA512,
        &rcgen::PKCS_ED25519,
    ] {
        let ann =
            Draft { key: Rc::new(KeyPair::generate_for(algorithm).unwrap()), ..bare("ann", 1) }.by(&root);
        let pkcs8 = ann.draft.key.serialize_der();
        let mut texts = vec![pem("PRIVATE KEY", &pkcs8), pem("EC PRIVATE KEY", &pkcs8)];
        if algorithm == &rcgen::PKCS_RSA_SHA256 {
            texts.extend(["RSA PRIVATE KEY", "PRIVATE KEY"].map(|label| pem(label, pkcs1(&pkcs8))));
        }
        for text in texts {
            let client = Options { key_file: files.write(&text), ..files.presenting(&[&ann]) };
            assert_eq!(handshake(&server, &client), Ok(Some("ann".to_owned())), "{algorithm:?}");
        }
    }
}

#[test]
fn a_file_that_cannot_be_used_is_refused_with_the_cause() {
    let (ann, files) = (bare("ann", 1).self_signed(), Files::new());
    let good = Options { requires_certificate: true, skips_verification: false, ..files.presenting(&[&ann]) };
    let good = Options { trusted_ca_file: good.cert_file.clone(), ..good };
    let key = |content: &[u8]| Options { key_file: files.write(content), ..good.clone() };
    let trusted = |content: &[u8]| Options { trusted_ca_file: files.write(content), ..good.clone() };
    let revoked = |content: &[u8]| Options { crl_file: files.write(content), ..good.clone() };
    let list = ann.revoke(&[1]);
    for (options, cause) in [
        (key(leaf("bob").key.serialize_pem().as_bytes()), "is not the key of the first certificate"),
        (key(pem("ENCRYPTED PRIVATE KEY", b"x").as_bytes()), "remove its passphrase"),
        (key(b"-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n"), "remove its passphrase"),
        (key(pem("PRIVATE KEY", b"nonsense").as_bytes()), "not in PKCS #1, PKCS #8 or SEC 1"),
        (key(bundle(&[&ann]).as_bytes()), "holds no private key"),
        (trusted(&ann.der), "convert it to PEM"),
        (trusted((bundle(&[&ann]) + &bundle(&[&ann])[..100]).as_bytes()), "cut off or damaged"),
        (trusted(pem("CERTIFICATE", b"nonsense").as_bytes()), "is not X.509"),
        (Options { trusted_ca_file: None, ..good.clone() }, "--trusted-ca-file"),
        (revoked(b""), "not a revocation list"),
        (revoked(&list[..list.len() - 1]), "not a revocation list"),
        (revoked(&[&list[..], &list[..20]].concat()), "not a revocation list"),
    ] {
        let error = Tls::accepting(options).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}, instead of: {cause}");
    }
    assert!(Tls::accepting(good).is_ok());
}

/// PKCS #8 wraps the PKCS #1 form of an RSA key, as its third element.
fn pkcs1(pkcs8: &[u8]) -> &[u8] {
    let skip = |der| Any::from_der(der).unwrap().0;
    let content = |der| Any::from_der(der).unwrap().1.data;
    content(skip(skip(content(pkcs8))))
}
