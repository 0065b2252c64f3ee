//! Tests of the loader, and certificates for the tests of TLS.

use base64::{Engine, engine::general_purpose::STANDARD};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, date_time_ymd};

use super::{container::element, *};

/// A certificate with its key.
pub(crate) struct Issued {
    pub(crate) pem: String,
    pub(crate) key: String,
    der: CertificateDer<'static>,
    issuer: Issuer<'static, rcgen::KeyPair>,
}

impl Issued {
    /// A certificate for `localhost` that is valid from 2020 to 2030, self-signed without an `issuer`.
    pub(crate) fn new(name: &str, issuer: Option<&Self>, change: impl FnOnce(&mut CertificateParams)) -> Self {
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_before = date_time_ymd(2020, 1, 1);
        params.not_after = date_time_ymd(2030, 1, 1);
        change(&mut params);
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = match issuer {
            Some(issuer) => params.signed_by(&key, &issuer.issuer).unwrap(),
            None => params.self_signed(&key).unwrap(),
        };
        Self {
            pem: certificate.pem(),
            key: key.serialize_pem(),
            der: certificate.der().clone(),
            issuer: Issuer::new(params, key),
        }
    }

    pub(crate) fn authority(name: &str, issuer: Option<&Self>) -> Self {
        Self::new(name, issuer, |params| {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)
        })
    }
}

fn load(certificate: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Result<KeyPair, PemError> {
    let named = |name, content| Named { name, content };
    key_pair(named("CERT", certificate.as_ref()), named("KEY", key.as_ref()))
}

fn pem(label: &str, der: &[u8]) -> String {
    format!(
        "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
        STANDARD.encode(der)
    )
}

/// A DER element with two length bytes, or with one if it is short.
fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let [high, low] = u16::try_from(content.len()).unwrap().to_be_bytes();
    let length = match content.len() {
        0..0x80 => vec![low],
        0x80..0x100 => vec![0x81, low],
        _ => vec![0x82, high, low],
    };
    [vec![tag], length, content].concat()
}

#[test]
fn files_load_as_editors_and_tools_write_them() {
    let root = Issued::authority("root", None);
    let leaf = Issued::new("leaf", Some(&root), |_| {});
    type Rewrite = fn(&str) -> Vec<u8>;
    let variants: [(&str, Rewrite); 9] = [
        ("CRLF", |text| text.replace('\n', "\r\n").into()),
        ("CR", |text| text.replace('\n', "\r").into()),
        ("BOM", |text| format!("\u{feff}{text}").into()),
        ("no final newline", |text| text.trim_end().into()),
        ("indented", |text| text.replace('\n', " \n\t").into()),
        ("text before", |text| {
            format!("Bag Attributes\n    localKeyID: 01\n{text}").into()
        }),
        ("Latin-1 before", |text| {
            [b"subject=M\xfcller\n", text.as_bytes()].concat()
        }),
        ("EC PARAMETERS", |text| {
            (pem("EC PARAMETERS", b"\x06\x01\x00") + text).into()
        }),
        ("UTF-16", |text| {
            let marked = format!("\u{feff}{text}");
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect()
        }),
    ];
    for (name, rewrite) in variants {
        let chain = [rewrite(&leaf.pem), rewrite(&root.pem)].concat();
        let combined = [rewrite(&leaf.key), chain.clone()].concat();
        for loaded in [load(&chain, rewrite(&leaf.key)), load(&combined, &combined)] {
            assert_eq!(loaded.expect(name).0, [leaf.der.clone(), root.der.clone()], "{name}");
        }
    }
    let key = private_key(leaf.key.as_bytes()).unwrap();
    assert_eq!(load(&leaf.der, key.secret_der()).expect("DER").0, [leaf.der]);
}

#[test]
fn a_certificate_that_is_commented_out_is_not_loaded() {
    let [old, new] = ["old", "new"].map(|name| Issued::authority(name, None));
    let file = format!("# {}\n{}", old.pem.replace('\n', "\n# "), new.pem);
    assert_eq!(certificates(file.as_bytes()).unwrap(), [new.der]);
}

#[test]
fn a_chain_is_put_in_order_by_signatures() {
    let root = Issued::authority("root", None);
    let [middle, namesake] = [(); 2].map(|()| Issued::authority("middle", Some(&root)));
    let leaf = Issued::new("leaf", Some(&middle), |_| {});
    let file = [&root, &namesake, &middle, &leaf].map(|it| it.pem.as_str()).concat();
    let (chain, _) = load(file, &leaf.key).unwrap();
    assert_eq!(chain, [leaf.der, middle.der, root.der, namesake.der]);
}

#[test]
fn errors_name_the_cause() {
    let [leaf, other] = ["leaf", "other"].map(|name| Issued::new(name, None, |_| {}));
    let sec1 = |curve: &[u8]| der(0x30, &[b"\x02\x01\x01", &der(0x04, &[&[7; 32]]), &der(0xa0, &[curve])]);
    let small_rsa = der(0x30, &[b"\x02\x01\x00", &der(0x02, &[&[0], &[0xc1; 128]])]);
    let pkcs12 = b"\x30\x80\x02\x01\x03\x30\x80\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
    let traditional =
        pem("RSA PRIVATE KEY", b"x").replacen('\n', "\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,0\n\n", 1);
    let keys: [(Vec<u8>, &str); 11] = [
        (other.key.clone().into(), "KEY is not the key of CERT"),
        (leaf.pem.clone().into(), "KEY has no private key, only CERTIFICATE"),
        (pem("ENCRYPTED PRIVATE KEY", b"x").into(), "passphrase"),
        (traditional.into(), "passphrase"),
        (
            pem("OPENSSH PRIVATE KEY", b"x").into(),
            "unsupported OPENSSH PRIVATE KEY",
        ),
        (sec1(b"\x06\x05\x2b\x81\x04\x00\x23"), "curve P-521"),
        (sec1(b"\x06\x05\x2b\x81\x04\x00\x0a"), "curve secp256k1"),
        (small_rsa, "RSA key of 1024 bits"),
        (pkcs12.to_vec(), "PKCS#12"),
        (b"\n".to_vec(), "KEY is empty"),
        (b"secret".to_vec(), "neither PEM nor DER"),
    ];
    for (key, expected) in keys {
        let error = load(&leaf.pem, key).unwrap_err().to_string();
        assert!(error.contains(expected), "{expected}: {error}");
    }

    // A v1 certificate has no version field and no extensions, which are the first and the last element.
    let (_, signed, signature) = element(element(&leaf.der).unwrap().1).unwrap();
    let fields = element(signed).unwrap().2;
    let extensions = (0..6).fold(fields, |rest, _| element(rest).unwrap().2);
    let v1 = der(
        0x30,
        &[&der(0x30, &[&fields[..fields.len() - extensions.len()]]), signature],
    );
    for (certificate, expected) in [
        (pem("CERTIFICATE", &v1), "X.509 v1"),
        (leaf.key.clone(), "CERT has no certificate, only PRIVATE KEY"),
        (pem("CERTIFICATE REQUEST", b"x"), "for this request"),
        (pem("CERTIFICATE", b"x"), "not an X.509 certificate"),
        (format!("{}{}", leaf.pem, &other.pem[..100]), "truncated"),
        (leaf.pem.replacen("MI", "!!", 1), "Base64"),
    ] {
        let error = load(certificate, &leaf.key).unwrap_err().to_string();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}
