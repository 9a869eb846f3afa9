//! Marks protected output on the disk, so that a restarted node spares it before it can look up any job.
//!
//! The mark is the sticky bit of the job's folder, or of the copy. It needs no room on a full disk, goes with the output, and means
//! nothing to earlier versions.

use std::fs::{self, Metadata, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const STICKY: u32 = 0o1000;
const ACCESS: u32 = 0o777;

pub(super) fn is_marked(meta: &Metadata) -> bool {
    meta.permissions().mode() & STICKY != 0
}

pub(super) fn mark(path: &Path, is_protected: bool) {
    let bit = if is_protected { STICKY } else { 0 };
    let marked = fs::metadata(path).and_then(|meta| {
        let access = meta.permissions().mode() & ACCESS;
        fs::set_permissions(path, Permissions::from_mode(access | bit))
    });

    if let Err(error) = marked {
        tracing::debug!(path = %path.display(), %error, "cannot mark this output as protected");
    }
}
