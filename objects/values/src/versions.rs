//! The order of API versions: `v2`, `v1`, `v1beta2`, `v1alpha1`, then all others by name.

use std::cmp::Reverse;

/// The sort key of an API version. The greatest key is the preferred version.
pub type Priority = (u8, u32, u32, Reverse<String>);

/// Returns the key that ranks an API version among others.
#[must_use]
pub fn priority(version: &str) -> Priority {
    let number = |text: &str| {
        let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then(|| text.parse::<u32>().ok()).flatten()
    };
    let read = || {
        let rest = version.strip_prefix('v')?;
        for (stage, word) in [(1, "alpha"), (2, "beta")] {
            if let Some((major, minor)) = rest.split_once(word) {
                return Some((stage, number(major)?, number(minor)?));
            }
        }
        Some((3, number(rest)?, 0))
    };
    match read() {
        Some((stage, major, minor)) => (stage, major, minor, Reverse(String::new())),
        None => (0, 0, 0, Reverse(version.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stable_versions_sort_first_and_non_standard_names_last() {
        let mut versions =
            ["foo", "v1alpha1", "v10", "v1beta2", "v2", "bar", "v2beta1", "v1beta10"];
        versions.sort_by_key(|version| Reverse(priority(version)));
        let wanted = ["v10", "v2", "v2beta1", "v1beta10", "v1beta2", "v1alpha1", "bar", "foo"];
        assert_eq!(versions, wanted);
    }
}
