//! The tests of the simulation, in one executable.

mod models;
mod schedules;
mod rpcs;
mod seeds;
