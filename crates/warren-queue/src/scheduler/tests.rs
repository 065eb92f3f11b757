//! Compares the scheduler with a naive model.
