//! `txn`: reads comparisons, success requests and failure requests, one per line, in three sections
//! separated by empty lines.
//!
//! The grammar is etcdctl's: a comparison looks like `mod("key") > "0"`; requests are `put`, `get`
//! and `del` with their usual flags, and with bare, single-quoted or double-quoted words.
//!
//! Must not know: how a transaction is executed.

use std::io::BufRead;

use clap::{Args, Parser};
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::etcdserverpb::{Compare, RequestOp, TxnRequest, TxnResponse};

use super::global::Global;
use super::kv;
use super::quoting::split_words;
use super::show::{self, Output};
use crate::ToolError;
use crate::catalogue::Id;

/// Options of `txn`.
#[derive(Debug, Args)]
pub(crate) struct Txn {
    /// Print a prompt before each section of the transaction.
    #[arg(short, long)]
    interactive: bool,
}

/// One request line of a transaction, parsed with the flags of the corresponding subcommand.
#[derive(Debug, Parser)]
#[command(no_binary_name = true, disable_help_flag = true, disable_help_subcommand = true)]
enum TxnLine {
    Get(kv::Get),
    Put(kv::Put),
    Del(kv::Del),
}

const PROMPTS: [&str; 3] =
    ["compares:", "success requests (get, put, del):", "failure requests (get, put, del):"];

pub(crate) async fn run(global: &Global, txn: Txn) -> Result<(), ToolError> {
    let request =
        read(
            std::io::stdin().lock(),
            |prompt| {
                if txn.interactive { show::line(prompt) } else { Ok(()) }
            },
        )?;
    let response = global.kv().await?.txn(request).await?.into_inner();
    let output = &global.output;
    output.show(&response, || simple_output(output, &response), || table(output, &response))
}

fn read(
    mut input: impl BufRead,
    prompt: impl Fn(&str) -> Result<(), ToolError>,
) -> Result<TxnRequest, ToolError> {
    let mut request = TxnRequest::default();
    for (part, prompt_text) in PROMPTS.iter().enumerate() {
        prompt(prompt_text)?;
        loop {
            let mut line = String::new();
            let at_eof = input.read_line(&mut line)? == 0;
            let line = line.trim();
            if line.is_empty() {
                // Compat: etcdctl also requires an empty line after the last section, which is
                // optional here.
                if at_eof && part < PROMPTS.len() - 1 {
                    let text = format!("the transaction ends before its {}", PROMPTS[part + 1]);
                    return Err(input_error(text.trim_end_matches(':')));
                }
                break;
            }
            match part {
                0 => request.compare.push(parse_compare(line)?),
                1 => request.success.push(parse_operation(line)?),
                _ => request.failure.push(parse_operation(line)?),
            }
        }
    }
    Ok(request)
}

fn input_error(text: impl Into<String>) -> ToolError {
    ToolError::new(Id::Input, text)
}

/// Parses a comparison of the form `target("key") op "value"`.
fn parse_compare(line: &str) -> Result<Compare, ToolError> {
    let malformed = || input_error(format!("malformed comparison: {line}"));
    let (target, rest) = line.split_once('(').ok_or_else(malformed)?;
    let (key, rest) = rest.rsplit_once(')').ok_or_else(malformed)?;
    let parts = split_words(rest)
        .map_err(|reason| input_error(format!("malformed comparison: {line}: {reason}")))?;
    let [operator, operand] = parts.as_slice() else { return Err(malformed()) };
    let key =
        split_words(key).ok().filter(|words| words.len() == 1).ok_or_else(malformed)?.remove(0);
    let result = match operator.as_str() {
        "=" | "==" => CompareResult::Equal,
        "!=" => CompareResult::NotEqual,
        ">" => CompareResult::Greater,
        "<" => CompareResult::Less,
        _ => return Err(malformed()),
    };
    let number = || {
        operand
            .parse::<i64>()
            .map_err(|_| input_error(format!("invalid txn compare request: {line}")))
    };
    let (target, union) = match target.trim() {
        "ver" | "version" => (CompareTarget::Version, TargetUnion::Version(number()?)),
        "c" | "create" => (CompareTarget::Create, TargetUnion::CreateRevision(number()?)),
        "m" | "mod" => (CompareTarget::Mod, TargetUnion::ModRevision(number()?)),
        "val" | "value" => (CompareTarget::Value, TargetUnion::Value(operand.clone().into())),
        "lease" => {
            let lease = super::range::parse_lease_id(operand)
                .map_err(|error| input_error(error.to_string()))?;
            (CompareTarget::Lease, TargetUnion::Lease(lease))
        }
        other => {
            return Err(input_error(format!(
                "malformed comparison: {line} (unknown target {other})"
            )));
        }
    };
    Ok(Compare {
        result: result as i32,
        target: target as i32,
        key: key.into(),
        target_union: Some(union),
        ..Compare::default()
    })
}

fn parse_operation(line: &str) -> Result<RequestOp, ToolError> {
    let invalid = || input_error(format!("invalid txn request: {line}"));
    let words = split_words(line)
        .map_err(|reason| input_error(format!("invalid txn request: {line}: {reason}")))?;
    let request = match TxnLine::try_parse_from(words).map_err(|_| invalid())? {
        TxnLine::Get(get) => Request::RequestRange(get.request()?),
        TxnLine::Put(put) => Request::RequestPut(put.request(false).map_err(|_| invalid())?),
        TxnLine::Del(del) => Request::RequestDeleteRange(del.request()?),
    };
    Ok(RequestOp { request: Some(request) })
}

fn simple_output(output: &Output, txn_response: &TxnResponse) -> Vec<u8> {
    let mut lines =
        if txn_response.succeeded { b"SUCCESS\n".to_vec() } else { b"FAILURE\n".to_vec() };
    for response in &txn_response.responses {
        lines.push(b'\n');
        lines.extend(match &response.response {
            Some(Response::ResponseRange(range)) => kv::range_lines(output, range),
            Some(Response::ResponsePut(put)) => kv::put_lines(output, put),
            Some(Response::ResponseDeleteRange(deleted)) => kv::delete_lines(output, deleted),
            Some(Response::ResponseTxn(txn)) => simple_output(output, txn),
            None => Vec::new(),
        });
    }
    lines
}

fn table(output: &Output, txn_response: &TxnResponse) -> String {
    let revision = txn_response.header.map_or(0, |header| header.revision);
    let outcome = if txn_response.succeeded {
        "all comparisons are true: SUCCESS requests were run"
    } else {
        "a comparison is false: FAILURE requests were run"
    };
    let mut text = format!("{outcome}, revision {revision}\n");
    for (at, response) in txn_response.responses.iter().enumerate() {
        text.push_str(&format!("{}: ", at + 1));
        text.push_str(&match &response.response {
            Some(Response::ResponseRange(range)) => {
                format!("get\n{}", kv::range_table(output, range, true, false))
            }
            Some(Response::ResponsePut(_)) => "put OK\n".to_owned(),
            Some(Response::ResponseDeleteRange(deleted)) => {
                format!("del {} key(s)\n", deleted.deleted)
            }
            Some(Response::ResponseTxn(txn)) => format!("txn\n{}", table(output, txn)),
            None => "-\n".to_owned(),
        });
    }
    text
}

#[cfg(test)]
mod tests {
    use super::{parse_compare, parse_operation, read};
    use proto::etcdserverpb::compare::TargetUnion;
    use proto::etcdserverpb::request_op::Request;

    #[test]
    fn comparison_is_parsed_into_target_key_and_operand() {
        let parsed = parse_compare(r#"mod("k") > "5""#).expect("a valid compare");
        assert_eq!(parsed.target_union, Some(TargetUnion::ModRevision(5)));
        assert_eq!(&parsed.key[..], b"k");
        for bad in ["k = 5", r#"mod("k") ~ "5""#, r#"mod("k") > "x""#, r#"size("k") > "1""#] {
            assert_eq!(parse_compare(bad).expect_err(bad).exit_code(), 3);
        }
    }

    #[test]
    fn txn_request_line_accepts_the_flags_of_its_subcommand() {
        let parsed = parse_operation("get k --prefix --limit 3").expect("valid");
        let Some(Request::RequestRange(range)) = parsed.request else { panic!("a get") };
        assert_eq!((&range.range_end[..], range.limit), (&b"l"[..], 3));
        for bad in ["put k", "get", "drop k", "get k --nope"] {
            assert!(parse_operation(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn empty_lines_separate_compare_success_and_failure_sections() {
        let text = "ver(\"k\") = \"0\"\n\nput k v\n\nget k\n";
        let request = read(text.as_bytes(), |_| Ok(())).expect("a valid transaction");
        assert_eq!(
            (request.compare.len(), request.success.len(), request.failure.len()),
            (1, 1, 1)
        );
        assert!(read("put".as_bytes(), |_| Ok(())).is_err());
        assert!(read("".as_bytes(), |_| Ok(())).is_err(), "no parts at all");
    }
}
