//! The routes of the contents of files.

use crate::http::route::{Permission, QueueAccess};
use crate::resources::jobs::stored_files::{
    self, FileContents, MissingFiles, MissingFilesBody, ReadFilesBody, StoreFilesBody,
};
use crate::routes::operation::{Content, Operation, operation};
use crate::type_schema::schema_of;
use futures::FutureExt;

/// This is enough for 30,000 hashes.
const WITH_HASHES: usize = 2 << 20;

pub(crate) fn operations() -> Vec<Operation> {
    vec![
        operation("POST", "/v1/files:missing", "findMissingFiles", "Find out which files need to be uploaded")
            .served(Permission::Submit, QueueAccess::Filtered, |api, request| {
                stored_files::find_missing(api, request).boxed()
            })
            .idempotent()
            .not_audited()
            .body_bytes_max(WITH_HASHES)
            .request_body(schema_of::<MissingFilesBody>())
            .response(200, Content::Json(schema_of::<MissingFiles>()), "The files that need to be uploaded.")
            .problems(&[409]),
        operation("POST", "/v1/files", "storeFiles", "Upload files so that jobs can refer to them by hash")
            .served(Permission::Submit, QueueAccess::Filtered, |api, request| stored_files::store(api, request).boxed())
            .idempotent()
            .not_audited()
            // A file of 16 MiB fits in base64.
            .body_bytes_max(24 << 20)
            .details("Files that no job, schedule, workflow or service uses are deleted after an hour.")
            .request_body(schema_of::<StoreFilesBody>())
            .no_content("The files were stored.")
            .problems(&[409]),
        operation("POST", "/v1/files:read", "readFiles", "Download stored files, up to 16 MiB")
            .served(Permission::Submit, QueueAccess::Filtered, |api, request| {
                stored_files::read_contents(api, request).boxed()
            })
            .idempotent()
            .not_audited()
            .body_bytes_max(WITH_HASHES)
            .request_body(schema_of::<ReadFilesBody>())
            .response(200, Content::Json(schema_of::<FileContents>()), "The file contents."),
    ]
}
