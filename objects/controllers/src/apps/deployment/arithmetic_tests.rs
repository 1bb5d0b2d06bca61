//! Tests the invariants of the rollout arithmetic, with random Deployments and random orders of
//! events.

use proptest::prelude::*;

use super::*;

fn size(wanted: i32, available: i32) -> Size {
    Size { wanted, actual: wanted, available, counted: true, allowed_before: 0 }
}

fn spec(desired: i32, surge: &str, unavailable: &str) -> Budget {
    let value = |text: &str| match text.parse() {
        Ok(number) => IntOrString::Int(number),
        Err(_) => IntOrString::String(text.into()),
    };
    let rolling = k8s_openapi::api::apps::v1::RollingUpdateDeployment {
        max_surge: Some(value(surge)),
        max_unavailable: Some(value(unavailable)),
    };
    Budget::from_spec(&DeploymentSpec {
        replicas: Some(desired),
        strategy: Some(k8s_openapi::api::apps::v1::DeploymentStrategy {
            type_: Some("RollingUpdate".into()),
            rolling_update: Some(rolling),
        }),
        ..DeploymentSpec::default()
    })
}

#[test]
fn percentages_round_up_for_surge_and_down_for_unavailable() {
    let budget = |desired, surge, unavailable| Budget { desired, surge, unavailable };
    assert_eq!(spec(3, "25%", "25%"), budget(3, 1, 0));
    assert_eq!(spec(10, "25%", "25%"), budget(10, 3, 2));
    assert_eq!(spec(1, "0%", "25%"), budget(1, 0, 1), "something must be able to move");
    assert_eq!(spec(4, "0", "0%"), budget(4, 0, 1));
    assert_eq!(spec(2, "5", "9"), budget(2, 5, 2));
    assert_eq!(spec(0, "25%", "25%"), budget(0, 0, 0));
}

#[test]
fn three_replicas_roll_one_by_one() {
    let budget = Budget { desired: 3, surge: 1, unavailable: 0 };
    assert_eq!(initial_size(budget, &[size(3, 3)]), 1);
    assert_eq!(roll(budget, size(1, 0), &[size(3, 3)]), (1, vec![3]), "waits for the new one");
    assert_eq!(roll(budget, size(1, 1), &[size(3, 3)]), (1, vec![2]));
    assert_eq!(roll(budget, size(1, 1), &[size(2, 2)]), (2, vec![2]));
    assert_eq!(roll(budget, size(3, 3), &[size(1, 1)]), (3, vec![0]));
}

#[test]
fn no_scale_up_while_a_replica_set_status_is_out_of_date() {
    let budget = Budget { desired: 5, surge: 2, unavailable: 1 };
    let was_creating = Size { actual: 0, counted: false, ..size(0, 0) };
    assert_eq!(initial_size(budget, &[size(4, 4), was_creating]), 0);
    assert_eq!(roll(budget, size(0, 0), &[size(4, 4), was_creating]), (0, vec![4, 0]));
    assert_eq!(roll(budget, size(0, 0), &[size(4, 4), size(0, 0)]), (3, vec![4, 0]));
}

#[test]
fn unavailable_old_replicas_are_removed_first() {
    let budget = Budget { desired: 10, surge: 2, unavailable: 2 };
    // Eight replicas are available, four of them new. Four of the eight old replicas never became
    // available.
    assert_eq!(roll(budget, size(4, 4), &[size(8, 4)]), (4, vec![4]));
    assert_eq!(roll(budget, size(4, 0), &[size(4, 0), size(4, 4)]), (4, vec![4, 4]));
}

#[test]
fn a_rollout_grows_and_shrinks_in_proportion() {
    let before = |wanted, allowed_before| Size { allowed_before, ..size(wanted, wanted) };
    let grown = Budget { desired: 20, surge: 4, unavailable: 2 };
    assert_eq!(scale_proportionally(grown, 12, &[before(8, 12), before(4, 12)]), [16, 8]);
    let shrunk = Budget { desired: 5, surge: 1, unavailable: 1 };
    assert_eq!(scale_proportionally(shrunk, 12, &[before(8, 12), before(4, 12)]), [4, 2]);
    let nothing = Budget { desired: 0, surge: 0, unavailable: 0 };
    assert_eq!(scale_proportionally(nothing, 12, &[before(8, 12), before(4, 12)]), [0, 0]);
}

/// A model of a Deployment: the desired size of each set, and how many of its pods exist and are
/// available.
#[derive(Debug, Clone)]
struct RolloutWorld {
    budget: Budget,
    /// The ReplicaSets, with the new set last.
    sets: Vec<Set>,
}

#[derive(Debug, Clone, Copy)]
struct Set {
    wanted: i32,
    serving: i32,
    idle: i32,
    /// The pod count in the set's last status report. In this model, availability is known
    /// immediately.
    reported: i32,
    /// Whether the set has not been scaled since its last status report.
    counted: bool,
}

/// One event in a simulated rollout.
#[derive(Debug, Clone, Copy)]
enum RolloutStep {
    /// The Deployment is reconciled.
    Roll,
    /// A ReplicaSet creates or deletes pods to reach its desired size.
    Act(usize),
    /// A ReplicaSet updates its status.
    Report(usize),
    /// One unavailable pod of a ReplicaSet becomes available.
    Serve(usize),
}

impl RolloutWorld {
    fn serving(&self) -> i32 {
        self.sets.iter().map(|set| set.serving).sum()
    }

    fn pods(&self) -> i32 {
        self.sets.iter().map(|set| set.serving + set.idle).sum()
    }

    fn take(&mut self, step: RolloutStep) {
        match step {
            RolloutStep::Roll => {
                let sizes: Vec<_> = self.sets.iter().map(|set| set.seen()).collect();
                let (new, old) = sizes.split_last().expect("there is a new set");
                let (next, others) = roll(self.budget, *new, old);
                let all = others.into_iter().chain([next]);
                for (set, wanted) in self.sets.iter_mut().zip(all) {
                    set.counted &= set.wanted == wanted;
                    set.wanted = wanted;
                }
            }
            RolloutStep::Report(at) => {
                let index = at % self.sets.len();
                self.sets[index].report();
            }
            RolloutStep::Act(at) => {
                let index = at % self.sets.len();
                self.sets[index].act();
            }
            RolloutStep::Serve(at) => {
                let index = at % self.sets.len();
                let set = &mut self.sets[index];
                // A pod that its set is about to delete does not become available.
                if set.idle > 0 && set.serving < set.wanted {
                    set.idle -= 1;
                    set.serving += 1;
                }
            }
        }
    }

    fn is_done(&self) -> bool {
        let (new, old) = self.sets.split_last().expect("there is a new set");
        new.serving == self.budget.desired && old.iter().all(|set| set.serving + set.idle == 0)
    }
}

impl Set {
    fn reported(wanted: i32, serving: i32) -> Self {
        Self { wanted, serving, idle: wanted - serving, reported: wanted, counted: true }
    }

    fn seen(self) -> Size {
        Size {
            wanted: self.wanted,
            actual: self.reported,
            available: self.serving,
            counted: self.counted,
            allowed_before: 0,
        }
    }

    fn report(&mut self) {
        self.reported = self.serving + self.idle;
        self.counted = true;
    }

    fn act(&mut self) {
        let excess = (self.serving + self.idle - self.wanted).max(0);
        let idle_gone = excess.min(self.idle);
        self.idle -= idle_gone;
        self.serving -= excess - idle_gone;
        self.idle += (self.wanted - self.serving - self.idle).max(0);
    }
}

fn worlds() -> impl Strategy<Value = RolloutWorld> {
    let sets = prop::collection::vec((0..12i32, 0..=100i32), 1..4);
    (1..30i32, 0..8i32, 0..8i32, sets).prop_map(|(desired, surge, unavailable, mut parts)| {
        let unavailable = if surge == 0 { unavailable.max(1) } else { unavailable };
        let budget = Budget { desired, surge, unavailable: unavailable.min(desired) };
        // The old sets together stay within the maximum replica count.
        let mut left = budget.max_replicas();
        let mut sets: Vec<Set> = Vec::new();
        for (wanted, percent) in parts.drain(..) {
            let wanted = wanted.min(left);
            left -= wanted;
            let serving = wanted * percent / 100;
            sets.push(Set::reported(wanted, serving));
        }
        sets.push(Set::reported(0, 0));
        RolloutWorld { budget, sets }
    })
}

fn steps() -> impl Strategy<Value = Vec<RolloutStep>> {
    let step = prop_oneof![
        Just(RolloutStep::Roll),
        (0..8usize).prop_map(RolloutStep::Act),
        (0..8usize).prop_map(RolloutStep::Report),
        (0..8usize).prop_map(RolloutStep::Serve),
    ];
    prop::collection::vec(step, 0..200)
}

proptest! {
    #[test]
    fn no_step_violates_max_unavailable_or_max_surge(
        mut world in worlds(),
        steps in steps(),
    ) {
        for step in steps {
            let (serving, pods) = (world.serving(), world.pods());
            world.take(step);
            let fewest = world.budget.min_available();
            prop_assert!(
                world.serving() >= serving.min(fewest),
                "{step:?} took serving pods below {fewest}: {world:?}"
            );
            let pods_max = pods.max(world.budget.max_replicas());
            prop_assert!(world.pods() <= pods_max, "{step:?}: {world:?}");
        }
    }

    #[test]
    fn a_rollout_completes_when_pods_become_available(mut world in worlds(), steps in steps()) {
        for step in steps {
            world.take(step);
        }
        for _ in 0..400 {
            world.take(RolloutStep::Roll);
            for at in 0..world.sets.len() {
                world.take(RolloutStep::Act(at));
                while world.sets[at].idle > 0 {
                    world.take(RolloutStep::Serve(at));
                }
                world.take(RolloutStep::Report(at));
            }
        }
        prop_assert!(world.is_done(), "stuck: {world:?}");
    }

    #[test]
    fn proportionally_scaled_sizes_add_up_to_the_maximum_replica_count(
        desired in 0..200i32,
        surge in 0..20i32,
        sizes in prop::collection::vec(1..100i32, 1..6),
    ) {
        let budget = Budget { desired, surge, unavailable: 0 };
        let sum: i32 = sizes.iter().sum();
        let mut sets: Vec<_> = sizes
            .iter()
            .map(|wanted| Size { allowed_before: sum, ..size(*wanted, *wanted) })
            .collect();
        sets.sort_by_key(|set| std::cmp::Reverse(set.wanted));
        let after: i32 = scale_proportionally(budget, sum, &sets).iter().sum();
        prop_assert_eq!(after, if desired == 0 { 0 } else { budget.max_replicas() });
    }
}

#[test]
fn the_largest_counts_do_not_overflow() {
    let most = i32::MAX;
    let full =
        Size { wanted: most, actual: most, available: most, counted: true, allowed_before: 1 };
    let budget = Budget { desired: most, surge: most, unavailable: 0 };
    assert_eq!(initial_size(budget, &[full, full]), 0);
    assert_eq!(roll(budget, full, &[full, full]), (most, vec![0, 0]));
    let sizes =
        scale_proportionally(Budget { desired: 1, surge: 0, unavailable: 0 }, most, &[full; 3]);
    assert!(sizes.iter().all(|size| *size >= 0), "{sizes:?}");
}
