//! Captures panics in a run's tasks, which the runtime would otherwise swallow. A failed assertion
//! is reported as a finding.
//!
//! Invariant: panics are recorded per thread, because each run has its own thread.

use std::cell::RefCell;
use std::panic::PanicHookInfo;
use std::sync::Once;

thread_local! {
    static HEARD: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// Starts recording the current thread's panics instead of printing them.
pub(crate) fn listen() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let default_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if !record_panic(info) {
                default_hook(info);
            }
        }));
    });
    HEARD.with_borrow_mut(|captured| *captured = Some(Vec::new()));
}

/// Stops recording and returns the panic messages recorded since [`listen`].
pub(crate) fn take() -> Vec<String> {
    HEARD.with_borrow_mut(Option::take).unwrap_or_default()
}

fn record_panic(info: &PanicHookInfo<'_>) -> bool {
    let payload = info.payload();
    let text = payload
        .downcast_ref::<&str>()
        .map(|text| (*text).to_owned())
        .or_else(|| payload.downcast_ref::<String>().cloned());
    let text = text.unwrap_or_else(|| "a panic without a message".to_owned());
    let location = info.location().map_or_else(String::new, |location| format!(" at {location}"));
    HEARD.with_borrow_mut(|captured| match captured {
        Some(captured) => {
            captured.push(format!("panic: {text}{location}"));
            true
        }
        None => false,
    })
}
