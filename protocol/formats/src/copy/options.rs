//! The values of a copy's options.

/// The field `to.deleted`: what an upsert does with the rows that its source no longer has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deleted {
    /// They stay.
    Keep,
    /// They are deleted.
    Remove,
    /// They get the current time in a column.
    Mark,
}

/// The field `mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Copies files.
    Copy,
    /// Also deletes the files that only the target has.
    Sync,
    /// Also deletes each file from the source.
    Move,
    /// Compares, and changes nothing.
    Check,
}

/// The field `existing`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existing {
    /// Replaces a file that differs.
    Update,
    /// Keeps the file.
    Skip,
    /// Always replaces the file.
    Overwrite,
    /// Keeps the file, and fails if it differs.
    Refuse,
}

/// The field `verify`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verify {
    /// Uses the store's checksums, and reads back where it has none.
    Checksum,
    /// Always reads back.
    ReadBack,
    /// Compares only the size.
    Size,
}

/// The field `layout`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// Keeps the folders.
    Keep,
    /// Puts all files into one folder.
    Flatten,
    /// Joins all files into one.
    Merge,
}

/// A problem with one file of the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SkipReason {
    /// It is gone.
    Missing,
    /// It may not be read.
    Forbidden,
    /// It keeps changing.
    Changed,
    /// Its name is unsafe, or the target can't store it.
    BadName,
}

/// The field `delete.max`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum DeleteMax {
    /// A number of files.
    Files(u64),
    /// A share of the target's files.
    Percent(f64),
}
