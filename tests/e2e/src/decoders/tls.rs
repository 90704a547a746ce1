//! Certificates, in a file or as a handshake carries them, and revocation lists.

use std::time::SystemTime;

use drover_tls::pem::Pem;
use drover_tls::{Certificate, RevocationList};

const SEED: &str = "\
-----BEGIN CERTIFICATE-----
MIHzMIGmoAMCAQICAQEwBQYDK2VwMA8xDTALBgNVBAMMBG5vZGUwHhcNMjYxMjI4
MDgwMTI5WhcNMjcwMTI3MDgwMTI5WjAPMQ0wCwYDVQQDDARub2RlMCowBQYDK2Vw
AyEAMLQmg7YauzBOcTprOfXgPFyAIgEVczvBbW1sYXthVyajJzAlMA8GA1UdEwEB
/wQFMAMBAf8wEgYDVR0RBAswCYIBYYcEfwAAATAFBgMrZXADQQCi2U48ZYf7bAp2
LBIe9zh6u8ezGbbdEsUEY34TUbsbWI+N3hBV+TQfPBoddcAElBUCdccip9LBv1x1
/m2prFcI
-----END CERTIFICATE-----
";
const LIST_SEED: &str = "\
-----BEGIN X509 CRL-----
MIHAMHQCAQEwBQYDK2VwMBExDzANBgNVBAMMBm1pZGRsZRcNMjcwMTAyMTc0MzE5
WhcNMjcwMTAzMTc0MzE5WjAiMCACAQcXDTI3MDEwMjE3NDMxOVowDDAKBgNVHRUE
AwoBAaATMBEwDwYDVR0cAQH/BAUwA4EB/zAFBgMrZXADQQBgaY7BFBNaoEaqw4YA
Nbc9/+kW7Qcz5rn7ISbLWk1ifGwP2lhCMCYtP7lD4GGEfg+OExdKUz+3qA+m0N5j
hb0E
-----END X509 CRL-----
";

pub fn certificate(bytes: &[u8]) -> bool {
    let pem = Pem::new("node.crt".as_ref(), bytes);
    let found: Vec<_> = pem.certificates().into_iter().flatten().chain(Certificate::parse(bytes)).collect();
    for one in &found {
        std::hint::black_box((one.validity.warning(SystemTime::UNIX_EPOCH), one.covers("a:1")));
        assert_eq!(Certificate::parse(&one.der).as_ref(), Ok(one));
    }
    pem.key().is_ok() || !found.is_empty()
}

pub fn certificates() -> Vec<Vec<u8>> {
    let parsed = Pem::new("node.crt".as_ref(), SEED.as_bytes()).certificates().expect("the seed is valid");
    vec![SEED.into(), parsed[0].der.to_vec()]
}

pub fn revocation_list(bytes: &[u8]) -> bool {
    let found = parse_lists(bytes);
    for one in &found {
        assert_eq!(parse_lists(&one.der), std::slice::from_ref(one));
    }
    !found.is_empty()
}

pub fn revocation_lists() -> Vec<Vec<u8>> {
    vec![LIST_SEED.into(), parse_lists(LIST_SEED.as_bytes()).remove(0).der]
}

fn parse_lists(bytes: &[u8]) -> Vec<RevocationList> {
    RevocationList::parse_file("ca.crl".as_ref(), bytes, &[]).unwrap_or_default()
}
