//! Tests an archive in a folder, with a model in place of a member.

mod clocks;
mod damage;
mod model;
mod timelines;
mod upkeep;
