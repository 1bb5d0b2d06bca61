//! The tests of the simulation, in one executable.

mod seeds;
