//! Checks of the whole workspace that need the definition of the command line.

mod advice;
mod literals;
