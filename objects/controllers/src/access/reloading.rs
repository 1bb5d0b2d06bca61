//! Tells a controller when its key or CA has been reloaded, so that it can requeue its objects.

use std::sync::Arc;

use controller_runtime::context::Context;
use controller_runtime::controller::every;
use credentials::reload::{CHECK_INTERVAL, Reloading};
use parking_lot::Mutex;

/// Returns a future that calls `handler` whenever `value` is replaced, until shutdown.
///
/// Order: call this before the workers start, so that no change after their first read is missed.
pub(super) fn on_reload<T>(
    context: &Context,
    value: &Reloading<T>,
    handler: impl Fn(),
) -> impl Future<Output = ()> {
    let known = Mutex::new(value.current());
    every(context, CHECK_INTERVAL, move || {
        let current = value.current();
        let previous = std::mem::replace(&mut *known.lock(), Arc::clone(&current));
        if !Arc::ptr_eq(&previous, &current) {
            handler();
        }
    })
}

#[cfg(test)]
mod tests;
