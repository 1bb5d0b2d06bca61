//! The volume on which a process measures its free space. Only the measurement is simulated, so a
//! write never fails for lack of space.
//!
//! Must not know: how a member reacts to a shortage.

use std::sync::Arc;

use parking_lot::Mutex;
use server::VolumeSpace;

use crate::random::Dice;

const MIB: u64 = 1 << 20;
const AMPLE: VolumeSpace =
    VolumeSpace { size_bytes: 100_000 * MIB, available_bytes: 50_000 * MIB, held_bytes: 64 * MIB };

/// Three states of a volume: a few more entries fit, only the reserve is left, and the reserve is
/// used up.
const SHORTAGES: [VolumeSpace; 3] = [
    VolumeSpace { available_bytes: 16 * MIB + 1_000, ..AMPLE },
    VolumeSpace { available_bytes: 0, ..AMPLE },
    VolumeSpace { available_bytes: 0, held_bytes: 8 * MIB, ..AMPLE },
];

/// A volume that another program can fill. Clones refer to the same volume.
#[derive(Clone, Default)]
pub(crate) struct SimVolume {
    shortage: Arc<Mutex<Option<VolumeSpace>>>,
}

impl SimVolume {
    pub(crate) fn measure(&self) -> VolumeSpace {
        self.shortage.lock().unwrap_or(AMPLE)
    }

    /// Takes away most or all of the free space.
    pub(crate) fn fill(&self, dice: &mut Dice) {
        *self.shortage.lock() = Some(*dice.pick(&SHORTAGES));
    }

    pub(crate) fn free(&self) {
        *self.shortage.lock() = None;
    }
}
