//! Makes values from the bytes of a member's log, which recovery must never take for the log's own.
//!
//! A client can learn the log's format and guess its positions, but not its salt. The offsets are
//! those in `docs/STORAGE_FORMAT.md`. Must not know: the records of the log.

use raft::log::{LogFiles as _, MemoryLogFiles};

use crate::random::Dice;
use crate::rare::RareState;
use crate::world::SimWorld;

const SECTOR_BYTES: usize = 512;
const GROUP_MAGIC: &[u8] = b"GRP\x01";
/// A group header and one more byte. With an odd length, each copy has another offset in a sector.
const COPY_BYTES: usize = 49;
const SEGMENT_AT: usize = 8;
const SEQUENCE_AT: usize = 16;
const SYNCED_AT: usize = 24;
const SALT_AT: usize = 40;
const CHECKSUM_AT: usize = 44;

/// Returns copies of the log's newest group header, changed into the header of a later group.
pub(super) fn imitate_groups(world: &SimWorld, files: &MemoryLogFiles, dice: &mut Dice) -> Vec<u8> {
    let names = files.list().unwrap_or_default();
    let segments: Vec<_> = names.iter().filter_map(|name| files.bytes(name)).collect();
    let sectors = segments.iter().flat_map(|segment| segment.chunks(SECTOR_BYTES));
    let headers = sectors.filter_map(|sector| sector.get(..COPY_BYTES));
    let headers = headers.filter(|it| it.starts_with(GROUP_MAGIC));
    let (imitations, real): (Vec<_>, Vec<_>) =
        headers.partition(|it| it[SALT_AT..CHECKSUM_AT] == [0; 4]);
    if imitations.iter().any(|it| it[CHECKSUM_AT..][..4] == checksum_of(it)) {
        world.reach(RareState::ImitatedHeaderStored);
    }
    let Some(newest) = real.into_iter().max_by_key(|header| read_number(header, SEQUENCE_AT))
    else {
        return Vec::new();
    };
    let mut header = newest.to_vec();
    let groups = *dice.pick(&[5, 50, 5_000]);
    for (at, step) in [(SEGMENT_AT, dice.between(0, 4)), (SEQUENCE_AT, groups), (SYNCED_AT, groups)]
    {
        header[at..at + 8].copy_from_slice(&(read_number(newest, at) + step).to_le_bytes());
    }
    header[SALT_AT..CHECKSUM_AT].fill(0);
    let checksum = checksum_of(&header);
    header[CHECKSUM_AT..CHECKSUM_AT + 4].copy_from_slice(&checksum);
    // A batch of 4 KiB would be compressed, and then hold no whole header.
    header.repeat(*dice.pick(&[8, 64, 80]))
}

fn checksum_of(header: &[u8]) -> [u8; 4] {
    crc32c::crc32c(&header[..CHECKSUM_AT]).to_le_bytes()
}

fn read_number(header: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(header[at..at + 8].try_into().expect("the slice has eight bytes"))
}
