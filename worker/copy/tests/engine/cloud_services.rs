//! Logins, permissions and special objects of Azure, S3 and Google Cloud Storage. Small test servers give their answers.

use crate::proxy::{answer, web_server};
use crate::run::{Copy, End, Folder, MIB};
use crate::servers;
use parking_lot::Mutex;
use serde_json::json;
use std::sync::Arc;

fn container_at(port: u16) -> End {
    End::new(json!({"type": "azure", "endpoint": format!("http://127.0.0.1:{port}"), "account": "a", "container": "c"}))
}

/// Makes a listing of Azure from names, sizes and metadata.
fn blobs(all: &[(&str, u64, &str)]) -> String {
    let blob = |(name, size, metadata): &(&str, u64, &str)| {
        format!(
            "<Blob><Name>{name}</Name><Properties><Content-Length>{size}</Content-Length><Last-Modified/><Etag>1</Etag>\
             </Properties><Metadata>{metadata}</Metadata></Blob>"
        )
    };
    format!("<List><Blobs>{}</Blobs></List>", all.iter().map(blob).collect::<String>())
}

#[test]
fn folder_markers_and_archived_blobs_do_not_stop_the_other_files() {
    let list = blobs(&[("cold", 1, ""), ("sales", 0, "<Hdi_Isfolder>true</Hdi_Isfolder>"), ("sales/a", 1, "")]);
    let port = web_server(move |request, _| match request.head.split(' ').nth(1).unwrap() {
        url if url.contains("include=metadata") => answer("200 OK", &list),
        "/c/sales/a" => answer("200 OK\r\netag: 1", "x"),
        _ => answer("409 Conflict\r\nx-ms-error-code: BlobArchived", ""),
    });
    let target = Folder::new();
    let mut copy = Copy::new(&container_at(port), &target.end()).set("limits.files", 1);
    assert_eq!(copy.run().fails(2, "archive tier").paths("failed"), ["cold"]);
    assert_eq!(target.names(), ["sales/a"]);
}

#[test]
fn the_directories_of_a_data_lake_are_not_files() {
    let list = blobs(&[("top/a", 0, ""), ("top/a/b", 1, ""), ("top/a-b", 1, "")]);
    let list = list.replacen("</Properties>", "<ResourceType>directory</ResourceType></Properties>", 1);
    let port = web_server(move |request, _| match request.head.split(' ').nth(1).unwrap() {
        url if url.contains("comp=list") => answer("200 OK", &list),
        "/c/top" => answer("200 OK\r\netag: 1\r\nx-ms-resource-type: directory", ""),
        _ => answer("200 OK\r\netag: 1", "x"),
    });

    let fetched = container_at(port).at("top").fetch();
    assert_eq!(fetched.names().len(), 2);
    assert_eq!([fetched.read("a/b"), fetched.read("a-b")], ["x", "x"]);
    container_at(port).with("endpoint", "abfss://c@127.0.0.1").test().fails(2, "`container`");
}

#[test]
#[ignore = "needs S3 and Azure servers"]
fn credentials_that_may_only_upload_work() {
    let source = Folder::of(&["a"]);
    source.large_file(9 * MIB, 0);
    for server in [servers::s3(), servers::azure()] {
        let port = server.port;
        let only_writes = web_server(move |request, _| match request.head.starts_with('P') {
            true => request.forward(port),
            false => answer("403 Forbidden", ""),
        });
        let copy = |from: &str, to: &str| Copy::new(&source.end().at(from), &server.via(only_writes).at(to));
        copy("", "drop/").run().fails(2, "for a list request").fails(2, "`existing` to `overwrite`");
        copy("", "drop/").set("existing", "overwrite").set("mode", "move").run().fails(2, "for a list request");
        assert_eq!(copy("", "drop/").set("existing", "overwrite").run().ok().result["verified"]["md5"], 2);
        copy("a", "drop/a").set("existing", "overwrite").run().ok();
        server.end.at("drop/").fetch().assert_equals(&source);
    }
}

#[test]
fn a_service_principal_logs_in_and_renews_its_token() {
    let tokens = Arc::new(Mutex::new(0));
    let given = tokens.clone();
    let login = web_server(move |request, _| {
        let form = "grant_type=client_credentials&client_id=app&client_secret=a%7Eb%26c&scope=https%3A%2F%2Fstorage.azure.com%2F.default";
        if !request.head.starts_with("POST /firm/oauth2/v2.0/token ") || request.body != form.as_bytes() {
            return answer("401 Unauthorized", r#"{"error_description": "AADSTS7000215: wrong secret\r\nTrace"}"#);
        }
        *given.lock() += 1;
        let count = *given.lock();
        // The first token is due at once.
        answer("200 OK", &json!({"access_token": format!("t{count}"), "expires_in": (count - 1) * 3_600}).to_string())
    });
    let (list, current) = (blobs(&[("a", 1, ""), ("b", 1, "")]), tokens.clone());
    let store = web_server(move |request, _| {
        match request.head.contains(&format!("authorization: Bearer t{}\r\n", current.lock())) {
            true if request.head.contains("comp=list") => answer("200 OK", &list),
            true => answer("200 OK\r\netag: 1", "x"),
            false => answer("401 Unauthorized", ""),
        }
    });
    let end = container_at(store)
        .with("tenant_id", "firm")
        .with("client_id", "app")
        .with("login_endpoint", format!("http://127.0.0.1:{login}"));
    end.secret("client_secret", "wrong").test().fails(2, "AADSTS7000215: wrong secret)");
    assert_eq!(end.secret("client_secret", "a~b&c\n").fetch().names(), ["a", "b"]);
    assert_eq!(*tokens.lock(), 2);
}

fn bucket_at(kind: &str, port: u16) -> End {
    End::new(json!({"type": kind, "endpoint": format!("http://127.0.0.1:{port}"), "bucket": "b"}))
}

#[test]
fn new_objects_get_their_encryption_and_storage_class() {
    let heads = Arc::new(Mutex::new(String::new()));
    let seen = heads.clone();
    let port = web_server(move |request, _| {
        *seen.lock() += &request.head;
        answer(
            if request.head.starts_with("PUT") { "200 OK\r\nx-amz-server-side-encryption: aws:kms" } else { "403 No" },
            "",
        )
    });
    let end = bucket_at("s3", port)
        .with("encryption", "aws:kms")
        .with("kms_key_id", "alias/k")
        .with("storage_class", "GLACIER_IR");
    let source = Folder::of(&["a"]);
    Copy::new(&source.end(), &end).set("existing", "overwrite").run().ok();
    for header in [
        "server-side-encryption: aws:kms",
        "server-side-encryption-aws-kms-key-id: alias/k",
        "storage-class: GLACIER_IR",
    ] {
        assert_eq!(heads.lock().matches(&format!("x-amz-{header}\r\n")).count(), 1, "{header}");
    }
}

#[test]
fn an_object_that_google_would_unpack_arrives_as_it_is_stored() {
    let port = web_server(|request, _| {
        let stored = "200 OK\r\nx-goog-stored-content-encoding: gzip";
        match request.head.split(' ').nth(1).unwrap() {
            "/b/packed" if request.head.contains("accept-encoding: gzip") => {
                answer(&format!("{stored}\r\ncontent-encoding: gzip\r\netag: 1"), "stored")
            }
            "/b/packed" => Ok(format!("HTTP/1.1 {stored}\r\nconnection: close\r\n\r\nunpacked").into()),
            "/b/sizeless" => Ok(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n".into()),
            _ => answer("200 OK", "<List><IsTruncated>false</IsTruncated></List>"),
        }
    });
    assert_eq!(bucket_at("gcs", port).at("packed").fetch().read("packed"), "stored");
    let target = Folder::new();
    Copy::new(&bucket_at("gcs", port).at("sizeless"), &target.end()).run().fails(2, "didn't report the file's size");
}
