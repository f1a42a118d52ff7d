//! Integration tests of the record format, in one binary so that they are linked once.

mod admin;
mod frames;
mod golden;
