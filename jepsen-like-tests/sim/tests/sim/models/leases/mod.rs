//! The bounds and the properties of the model of one lease, whose leadership alternates between two
//! members.

mod cluster;
mod stored;

use stateright::{Model, Property};

use cluster::{Action, Bounds, Cluster, Event};

const BASE: Bounds = Bounds {
    election_timeouts_ms: [1000, 500],
    seconds: 4,
    elections: 1,
    renewals: 1,
    regrants: 0,
    handovers: 0,
    quorum_losses: 0,
};

const SMALL: &[Bounds] = &[
    Bounds { seconds: 3, elections: 2, ..BASE },
    Bounds { seconds: 2, renewals: 2, ..BASE },
    Bounds { regrants: 1, ..BASE },
    Bounds { seconds: 2, handovers: 1, election_timeouts_ms: [2000, 1000], ..BASE },
    Bounds { elections: 0, quorum_losses: 1, ..BASE },
    Bounds { seconds: 2, elections: 0, renewals: 2, handovers: 2, ..BASE },
];

const LARGE: &[Bounds] = &[Bounds { seconds: 5, elections: 2, renewals: 2, ..BASE }];

struct LeaseModel(Vec<Bounds>);

impl Model for LeaseModel {
    type State = Cluster;
    type Action = Action;

    fn init_states(&self) -> Vec<Cluster> {
        self.0.iter().copied().map(Cluster::new).collect()
    }

    fn actions(&self, cluster: &Cluster, actions: &mut Vec<Action>) {
        cluster.list_actions(actions);
    }

    fn next_state(&self, cluster: &Cluster, action: Action) -> Option<Cluster> {
        let mut next = cluster.clone();
        next.perform(action).map(|()| next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let always = Property::<Self>::always;
        let sometimes = Property::<Self>::sometimes;
        vec![
            always("the lease does not expire early", |_, it| {
                it.expired_at.is_none_or(|at| at >= it.promised)
            }),
            // These two find an early expiry that lies beyond the bound on the time.
            always("the leader's deadline is not early", |_, it| {
                it.deadline().is_none_or(|at| at >= it.promised)
            }),
            always("the stored checkpoint is not early", |_, it| {
                it.checkpointed_deadline().is_none_or(|at| at >= it.promised)
            }),
            always("a timely renewal extends the lease at once", |_, it| {
                it.event != Some(Event::NotExtended)
            }),
            always("a renewal waits only for a checkpoint that is being written", |_, it| {
                it.event != Some(Event::WaitedInVain)
            }),
            sometimes("the lease expires", |_, it| it.expired_at.is_some()),
            sometimes("a renewal waits for a checkpoint", |_, it| it.event == Some(Event::Waited)),
            sometimes("a renewal clears a checkpoint", |_, it| it.event == Some(Event::Cleared)),
            sometimes("a new term starts from a checkpoint", |_, it| {
                it.event == Some(Event::StartedFromCheckpoint)
            }),
            sometimes("a deposed leader acknowledges a renewal", |_, it| {
                it.event == Some(Event::RenewedByDeposedLeader)
            }),
            sometimes("a deposed leader renews a lease that was granted again", |_, it| {
                it.event == Some(Event::RenewedFormerLease)
            }),
            sometimes("an expiry arrives in a later term", |_, it| {
                it.event == Some(Event::ExpiryInLaterTerm)
            }),
            sometimes("an expiry spares a new lease with the same ID", |_, it| {
                it.event == Some(Event::SparedNewLease)
            }),
        ]
    }
}

#[test]
fn no_lease_expires_early_across_leaders() {
    super::check(LeaseModel(super::select_bounds(SMALL, LARGE)));
}
