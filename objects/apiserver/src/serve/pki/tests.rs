//! Tests when the certificates of a folder are kept, renewed and recovered.

use credentials::Terms;

use super::*;

#[test]
fn certificate_is_reused_and_reissued_only_when_a_name_is_missing() {
    let folder = tempfile::tempdir().expect("a folder");
    let pki = Pki::open(folder.path(), "ca").expect("made");
    let names = |extra: &str| vec!["localhost".to_owned(), extra.to_owned()];
    let first = pki.server(&names("127.0.0.1")).expect("made");
    let pki = Pki::open(folder.path(), "ca").expect("read");
    assert_eq!(pki.server(&names("127.0.0.1")).expect("read"), first);
    let second = pki.server(&names("10.0.0.1")).expect("renewed");
    assert!(second.certificate != first.certificate && second.key != first.key);
}

#[test]
fn servers_sharing_a_folder_converge_on_one_certificate_with_all_names() {
    let folder = tempfile::tempdir().expect("a folder");
    let pki = Pki::open(folder.path(), "ca").expect("made");
    let issue = |name: &str| pki.server(&[name.to_owned()]).expect("issued");
    issue("a.example");
    let shared = issue("b.example");
    assert_eq!([issue("a.example"), issue("b.example")], [shared.clone(), shared]);
}

#[test]
fn a_valid_pair_is_kept_when_its_renewal_fails() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut pki = Pki::open(folder.path(), "ca").expect("made");
    let key = new_key().expect("a key");
    let public = SigningKey::from_pem(&key).expect("valid").public().clone();
    let (now_seconds, serial) = (now() - 300 * DAY_SECONDS, serial_for(&public.to_der()));
    let terms = Terms { usages: &[], now_seconds, seconds: LEAF_SECONDS, serial };
    let request = CertificateRequest::new("due", Vec::new(), Vec::new()).with_key(&public);
    let authority = Authority::from_pem(&pki.ca_certificate, &pki.ca().key).expect("a CA");
    let due = PemPair { certificate: authority.sign(&request, &terms).expect("signed"), key };
    std::fs::write(folder.path().join("apiserver.crt"), &due.certificate).expect("written");
    std::fs::write(folder.path().join("apiserver.key"), &due.key).expect("written");

    let ca_key = pki.ca_key.replace("damaged".to_owned());
    assert_eq!(pki.server(&[]).expect("kept"), due);
    assert!(pki.server(&["new.example".to_owned()]).is_err(), "the old pair lacks the name");
    pki.ca_key = ca_key;
    assert_ne!(pki.server(&[]).expect("renewed"), due);
}

#[test]
fn startup_recovers_a_valid_certificate_and_key_after_any_file_is_lost() {
    let folder = tempfile::tempdir().expect("a folder");
    let user = User { name: "admin".to_owned(), ..User::default() };
    let lost: [&[&str]; 5] =
        [&[], &["admin.crt"], &["admin.key"], &["ca.crt"], &["ca.crt", "ca.key"]];
    for files in lost {
        files.iter().for_each(|it| std::fs::remove_file(folder.path().join(it)).expect(it));
        let pki = Pki::open(folder.path(), "ca").expect("opened");
        let pair = pki.client("admin", &user).expect("issued");
        let leaf = Certificate::from_pem(&pair.certificate).expect("valid");
        assert!(leaf.is_signed_by(&pki.ca) && is_pair(&leaf, &pair.key), "{files:?}");
    }
}
