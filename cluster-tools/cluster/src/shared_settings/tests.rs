//! Tests how settings are split, compared and copied.

use std::fs;

use serde_json::Value;

use super::*;

fn capture(key: &str, values: &[&str]) -> SharedSettings {
    let values = values.iter().map(|it| (*it).to_owned()).collect();
    SharedSettings::capture(&[(key.to_owned(), values)].into())
}

#[test]
fn spelling_and_order_make_no_difference() {
    assert_eq!(
        capture("apiserver-arg", &["--anonymous_auth", " v=2"]),
        capture("apiserver-arg", &["--v=2", "anonymous-auth=true"])
    );
    assert_eq!(capture("tls-san", &["B, a"]), capture("tls-san", &["a", "b"]));
}

#[test]
fn settings_of_one_machine_are_not_shared() {
    for (key, value) in [("name", "a"), ("kubelet-arg", "v=2"), ("store-arg", "leader-priority=2")]
    {
        assert_eq!(capture(key, &[value]), SharedSettings::default());
    }
}

#[test]
fn copies_name_each_other_and_outlive_their_originals() {
    let [source, copies] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let folder = source.path().display().to_string();
    for (name, text) in [
        ("admission", "kind: AdmissionConfiguration\nplugins: [{name: A, path: plugin}]"),
        ("plugin", &format!("kubeConfigFile: {folder}/kubeconfig")),
        ("kubeconfig", "users: [{user: {client-key: key, tokenFile: kubeconfig}}]"),
        ("key", "secret"),
    ] {
        fs::write(source.path().join(name), text).unwrap();
    }
    let flag = format!("admission-control-config-file={folder}/admission");
    let settings = capture("apiserver-arg", &[&flag]);
    fs::write(source.path().join("key"), "other").unwrap();
    assert_eq!(settings.list_differences(&capture("apiserver-arg", &[&flag])).len(), 1);
    drop(source);
    assert!(capture("apiserver-arg", &[&flag]).check_complete().is_err());

    let mut flags = FlagValues::new();
    settings.write_files(copies.path()).unwrap();
    settings.add_to(&mut flags, Some(copies.path()));
    let mut path = flags["apiserver-arg"][0].split_once('=').unwrap().1.to_owned();
    for field in ["/plugins/0/path", "/kubeConfigFile", "/users/0/user/client-key"] {
        let document: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        path = document.pointer(field).unwrap().as_str().unwrap().to_owned();
    }
    settings.remove_other_files(copies.path());
    assert_eq!(fs::read_to_string(&path).unwrap(), "secret");
    SharedSettings::default().remove_other_files(copies.path());
    assert!(!Path::new(&path).exists());
}
