//! The data that the released version wrote and the names that it uses keep working.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::{Value, json};
use server::config::FLAGS;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::config::plain_http;
use crate::support::{Process, command, free_ports, run};
use crate::tls::{engram_server, flags};

/// What a member of the released version was asked. Its data directory, as `kill -9` left it, is in
/// `data.tgz`; `tar --sparse` packed it.
const HISTORY: &str = include_str!("../released/history.txt");
const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released");

/// Sends a request to the JSON gateway, as a user or anonymously.
async fn ask(port: u16, path: &str, body: &str, token: &str) -> Value {
    let stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await;
    let mut stream = stream.expect("open");
    let length = body.len();
    let request = format!(
        "POST /v3/{path} HTTP/1.0\r\nHost: a\r\nAuthorization: {token}\r\nContent-Length: \
         {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.expect("text");
    let (head, body) = answer.split_once("\r\n\r\n").expect("an answer of HTTP");
    assert!(head.contains(" 200 "), "{path}: {answer}");
    serde_json::from_str(body).expect("JSON")
}

async fn root(port: u16) -> String {
    let user = json!({"name": "root", "password": "root's word"}).to_string();
    let answer = ask(port, "auth/authenticate", &user, "").await;
    answer["token"].as_str().expect("a token").to_owned()
}

/// An answer without what each cluster has for itself, and without the time.
fn essence(mut answer: Value) -> Value {
    let revision = answer["header"]["revision"].take();
    let fields = answer.as_object_mut().expect("an object");
    fields.remove("TTL");
    fields.insert("header".to_owned(), revision);
    answer
}

#[tokio::test]
async fn a_data_directory_of_the_released_version_opens_whole() {
    let folder = tempfile::tempdir().expect("a folder");
    let (packed, to) = (format!("{FOLDER}/data.tgz"), folder.path().display().to_string());
    let unpacked = command(Path::new("tar"), &["-xzf", &packed, "-C", &to]).status().await;
    assert!(unpacked.expect("it runs").success());
    let (port, new) = (free_ports(), free_ports());
    let old = engram_server(flags(&folder.path().join("data"), "http", port, ""), port).await;
    // The same history, written today.
    let _today = engram_server(flags(&folder.path().join("today"), "http", new, ""), new).await;
    for line in HISTORY.lines().filter(|line| !line.starts_with('#')) {
        if let Some((path, body)) = line.split_once(' ') {
            ask(new, path, body, "").await;
        }
    }
    let tokens = [root(port).await, root(new).await];
    let everything = r#""key": "AA==", "range_end": "AA==""#;
    for (path, body) in [
        ("kv/range", format!("{{{everything}}}")),
        ("kv/range", format!("{{{everything}, \"revision\": \"14\"}}")),
        ("maintenance/hashkv", "{}".to_owned()),
        ("lease/leases", "{}".to_owned()),
        ("lease/timetolive", r#"{"ID": "127", "keys": true}"#.to_owned()),
        ("lease/timetolive", r#"{"ID": "128", "keys": true}"#.to_owned()),
        ("auth/status", "{}".to_owned()),
        ("auth/user/list", "{}".to_owned()),
        ("auth/user/get", r#"{"name": "ann"}"#.to_owned()),
        ("auth/role/get", r#"{"role": "reader"}"#.to_owned()),
    ] {
        let [mut old, mut today] = [
            essence(ask(port, path, &body, &tokens[0]).await),
            essence(ask(new, path, &body, &tokens[1]).await),
        ];
        for answer in [&mut old, &mut today] {
            if let Some(leases) = answer["leases"].as_array_mut() {
                leases.sort_by_key(ToString::to_string);
            }
        }
        assert_eq!(old, today, "{path} {body}");
    }
    let put = r#"{"key": "bmV3", "value": "MQ=="}"#;
    ask(port, "kv/put", put, &tokens[0]).await;
    drop(old);
}

/// The commands and their flags, from the manual pages. A flag that all commands of a group share
/// is listed once.
async fn commands() -> BTreeMap<String, BTreeSet<String>> {
    let folder = tempfile::tempdir().expect("a folder");
    let (code, _, error) = run(&["man", &folder.path().display().to_string()]).await;
    assert_eq!(code, 0, "{error}");
    let mut all = BTreeMap::new();
    for page in std::fs::read_dir(folder.path()).expect("pages") {
        let page = std::fs::read_to_string(page.expect("a page").path()).expect("text");
        let page = page.replace("\\-", "-");
        let (_, usage) = page.split_once(".SH SYNOPSIS\n").expect("each page has one");
        let words = usage.lines().next().expect("a line").split("\\fB").skip(1);
        let mut words = words.filter_map(|word| word.split_once("\\fR")).map(|(word, _)| word);
        let name = words.next().expect("the command").to_owned();
        let flags = words.filter(|word| word.starts_with("--")).map(str::to_owned);
        all.insert(name, flags.collect::<BTreeSet<_>>());
    }
    let server = all.get_mut("engram server").expect("it has a page");
    // Flags without effect are not in the manual, and are taken all the same.
    server.extend(FLAGS.iter().map(|flag| format!("--{}", flag.name)));
    let groups = all.clone();
    for (name, flags) in &mut all {
        let group = name.rsplit_once(' ').and_then(|(group, _)| groups.get(group));
        flags.retain(|flag| group.is_none_or(|group| !group.contains(flag)));
    }
    all
}

/// The paths of a member that answer, among those that the documents name.
async fn routes(process: &Process) -> BTreeSet<String> {
    let documented = include_str!("../../../docs/compatibility/etcd.md");
    let names = documented.split('`').skip(1).step_by(2);
    let is_path =
        |name: &&str| name.starts_with('/') && name.is_ascii() && !name.contains(['{', ' ']);
    let mut found = BTreeSet::new();
    for path in names.filter(is_path) {
        // No call of the gateway begins with this method, and an unknown path says so.
        let answer = plain_http(process.port, path).await;
        if !answer.lines().next().unwrap_or_default().contains(" 404 ") {
            found.insert(path.to_owned());
        }
    }
    found
}

/// `UPDATE_GOLDENFILES=1` adds the current names to the list. Names are never removed, because
/// users' scripts, dashboards and alerts depend on them.
#[tokio::test]
async fn commands_flags_routes_and_series_that_were_released_are_there() {
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_ports();
    let more = "--enable-pprof --log-level debug";
    let process = engram_server(flags(folder.path(), "http", port, more), port).await;
    process.put("a", "1").await;
    let mut today: BTreeSet<String> = routes(&process).await;
    for (name, flags) in commands().await {
        today.extend(flags.into_iter().map(|flag| format!("{name} {flag}")));
        today.insert(name);
    }
    let page = plain_http(port, "/metrics").await;
    let series = page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
    today.extend(series.map(str::to_owned));

    let list = format!("{FOLDER}/names.txt");
    let released = std::fs::read_to_string(&list).unwrap_or_default();
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        today.extend(released.lines().map(str::to_owned));
        let names: Vec<_> = today.into_iter().collect();
        std::fs::write(&list, names.join("\n") + "\n").expect("written");
        return;
    }
    assert!(released.lines().count() > 500, "the list is there");
    let gone: Vec<_> = released.lines().filter(|name| !today.contains(*name)).collect();
    assert!(gone.is_empty(), "released names that are gone: {gone:#?}");
}
