//! Certificates, in a file or as a handshake carries them.

use std::time::SystemTime;

use drover_tls::Certificate;
use drover_tls::pem::Pem;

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
