//! Tests reloading one poll at a time, without the thread.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::*;

struct Polled<T>(Reloading<T>, FileReader);

impl<T> Polled<T> {
    fn new(load: impl Fn(&mut FileReader) -> Result<T, FileError> + Send + Sync + 'static) -> Self {
        let mut reader = FileReader::default();
        let value = RwLock::new((Arc::new(load(&mut reader).unwrap()), reader.expiries.clone()));
        Polled(Reloading { load: Box::new(move |reader| Ok(load(reader)?)), value }, reader)
    }

    /// Writes a file, and returns whether that replaces the value.
    fn write(&mut self, path: &Path, text: &str) -> bool {
        let before = self.0.current();
        std::fs::write(path, text).unwrap();
        (0..3).for_each(|_| self.0.reload_if_changed(&mut self.1));
        !Arc::ptr_eq(&before, &self.0.current())
    }
}

/// Returns the certificate and the key of a CA that expires at the start of this year.
fn new_ca(year: i32) -> (String, String) {
    let (key, mut params) = (
        rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        rcgen::CertificateParams::default(),
    );
    params.not_after = rcgen::date_time_ymd(year, 1, 1);
    (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
}

#[test]
fn a_signing_ca_is_replaced_only_by_a_complete_and_matching_pair() {
    let folder = tempfile::tempdir().unwrap();
    let [certificate, key] = ["crt", "key"].map(|name| folder.path().join(name));
    let (old, new) = (new_ca(2030), new_ca(2040));
    std::fs::write(&certificate, &old.0).unwrap();
    std::fs::write(&key, &old.1).unwrap();
    let files = PairFiles { certificate: certificate.clone(), key: key.clone() };
    let mut ca = Polled::new(move |reader| reader.read_authority(&files));
    for text in ["", &old.0[..200], &format!("{}{}", old.0, &new.0[..200]), &new.0] {
        assert!(!ca.write(&certificate, text), "{text}");
    }
    assert_eq!(ca.0.expiries()[0].not_after_s, 1_893_456_000);
    assert!(!ca.write(&key, &new.1[..100]));
    assert!(ca.write(&key, &new.1));
    assert_eq!(ca.0.expiries()[0].not_after_s, 2_208_988_800);
}

#[test]
fn a_rejected_change_is_checked_once_and_does_not_block_other_files() {
    let folder = tempfile::tempdir().unwrap();
    let paths = ["checked", "proof", "other"].map(|name| folder.path().join(name));
    let [checked, proof, other] = paths.clone();
    paths.iter().for_each(|path| std::fs::write(path, "1").unwrap());
    let checks = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&checks);
    let mut value = Polled::new(move |reader| {
        let [checked, proof, other] = &paths;
        reader.check_change(checked, |reader| {
            counter.fetch_add(1, Relaxed);
            let is_proven = reader.read(checked)? == reader.read(proof)?;
            if is_proven { Ok(()) } else { Err(FileError::Content(proof.clone(), "proof")) }
        });
        Ok(reader.read_text(checked)? + &reader.read_text(other)?)
    });
    assert!(!value.write(&checked, "2"));
    assert_eq!(checks.load(Relaxed), 1);
    assert!(value.write(&other, "3"));
    assert_eq!(*value.0.current(), "13");
    assert!(value.write(&proof, "2"));
    assert_eq!(*value.0.current(), "23");
    assert!(!value.write(&checked, "4"));
    assert_eq!(*value.0.current(), "23");
}
