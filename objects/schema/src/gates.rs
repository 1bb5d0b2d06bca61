//! Kubernetes' feature gates. `cargo xtask facts` generates `facts/gates`.

const GATES: &str = include_str!("../facts/gates");

/// Returns whether a feature is on by default, or `None` if Kubernetes has no such gate.
pub fn find_default(name: &str) -> Option<bool> {
    match name {
        "AllAlpha" => Some(false),
        _ => {
            GATES.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn gate_is_off_if_its_default_needs_a_higher_minimum_compatibility_version() {
        assert_eq!(super::find_default("DRAFractionalCapacityRange"), Some(false));
    }

    #[test]
    fn generated_facts_are_of_the_release_that_engram_reports() {
        let release = values::release::VERSION.replace('v', "Kubernetes ");
        for facts in [super::GATES, crate::facts::BUILT_IN, include_str!("../facts/roles")] {
            assert!(facts.lines().next().is_some_and(|line| line.contains(&release)));
        }
    }
}
