//! The disk of a member that repairs itself. The process can die before or after each write.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use raft::log::LogFiles;
use raft_proto::peer::RepairContacts;
use server::RepairDisk;

use crate::durability::{Disks, DurableDisk};
use crate::random::Dice;

pub(crate) const DAMAGE: &str = "a checksum does not match";
const CRASHES_PER_MILLE: u32 = 150;

pub(crate) struct SimRepairDisk {
    pub(crate) disks: Arc<Disks>,
    pub(crate) member: usize,
    pub(crate) dice: Mutex<Dice>,
}

impl SimRepairDisk {
    fn disk(&self) -> &DurableDisk {
        &self.disks.0[self.member]
    }

    fn maybe_crash(&self) -> io::Result<()> {
        let crashes = self.dice.lock().chance(CRASHES_PER_MILLE);
        match crashes {
            true => Err(io::Error::other("power cut")),
            false => Ok(()),
        }
    }
}

impl RepairDisk for SimRepairDisk {
    fn load_contacts(&self) -> Option<RepairContacts> {
        self.disk().contacts.lock().clone()
    }

    fn save_contacts(&self, contacts: &RepairContacts) -> io::Result<()> {
        self.maybe_crash()?;
        *self.disk().contacts.lock() = Some(contacts.clone());
        self.maybe_crash()
    }

    fn log_files(&self) -> io::Result<Arc<dyn LogFiles>> {
        Ok(Arc::new(self.disk().files.lock().clone()))
    }

    fn set_aside(&self, new_id: u64) -> io::Result<()> {
        self.maybe_crash()?;
        if self.disk().repaired_ids.lock().insert(new_id) {
            self.disk().wipe();
        }
        self.maybe_crash()
    }

    fn was_repaired_recently(&self, member_id: u64) -> bool {
        self.disk().repaired_ids.lock().contains(&member_id)
    }

    fn available_bytes(&self) -> u64 {
        u64::MAX
    }
}
