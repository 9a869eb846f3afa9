//! The test of a connection, named instances, and the redirects of Azure SQL.

use super::mock;
use crate::run::{Copy, End, Folder};
use crate::servers::databases::{Database, is_babelfish, mssql};
use std::net::UdpSocket;

const ENVCHANGE: u8 = 0xe3;
const ROUTING: u8 = 20;
const TCP: u8 = 0;
const BROWSER_ANSWER: u8 = 5;

fn with_length(kind: u8, body: &[u8]) -> Vec<u8> {
    let mut bytes = vec![kind];
    bytes.extend((body.len() as u16).to_le_bytes());
    bytes.extend(body);
    bytes
}

/// Starts a gateway that sends each login on to another port of this machine.
fn gateway(port: u16) -> u16 {
    let host = "127.0.0.1";
    let mut route = vec![TCP];
    route.extend(port.to_le_bytes());
    route.extend((host.len() as u16).to_le_bytes());
    route.extend(host.encode_utf16().flat_map(u16::to_le_bytes));

    let no_old_value = vec![0, 0];
    let change = [with_length(ROUTING, &route), no_old_value].concat();
    let gateway = mock::start("int", move |_| with_length(ENVCHANGE, &change));
    gateway.connection["port"].as_u64().unwrap().try_into().unwrap()
}

fn on_loopback(database: &Database) -> End {
    database.end.with("host", "127.0.0.1").with("ca", ()).with("tls", "off")
}

fn assert_reaches(end: &End, database: &Database) {
    let folder = Folder::new();
    database.tsql("CREATE TABLE t (id int); INSERT INTO t VALUES (7)");
    Copy::new(end, &folder.end().at("a.csv")).set("from.table", "t").run().ok();
    assert_eq!(folder.read("a.csv"), "id\n7\n");
}

#[test]
#[ignore = "needs SQL Server"]
fn the_test_of_a_connection_names_inexact_types_and_leaves_no_table() {
    let database = mssql();
    let ended = database.end.test().ok();
    // Babelfish keeps only six digits of a second.
    let inexact = ["time ", "datetime2 ", "datetimeoffset "];
    let problems: Vec<&str> = ended.warning().split_terminator("; ").collect();
    assert_eq!(problems.len(), if is_babelfish() { inexact.len() } else { 0 }, "{problems:#?}");
    assert!(problems.iter().zip(inexact).all(|(problem, name)| problem.contains(name)), "{problems:#?}");
    assert_eq!(database.tsql("SELECT count(*) FROM sys.tables"), "0");
}

#[test]
#[ignore = "needs SQL Server"]
fn a_redirect_is_followed() {
    let database = mssql();
    assert_reaches(&on_loopback(&database).with("port", gateway(database.port())), &database);
}

#[test]
#[ignore = "needs SQL Server"]
fn sql_server_browser_names_the_port_of_an_instance() {
    let database = mssql();
    let browser = UdpSocket::bind("127.0.0.1:1434").expect("the port of SQL Server Browser must be free");
    let entry =
        format!("ServerName;HERE;InstanceName;ERP;IsClustered;No;Version;16.0.1000.6;tcp;{};;", database.port());
    std::thread::spawn(move || {
        let mut request = [0; 64];
        while let Ok((length, client)) = browser.recv_from(&mut request) {
            if request[..length].starts_with(b"\x04ERP") {
                browser.send_to(&with_length(BROWSER_ANSWER, entry.as_bytes()), client).unwrap();
            }
        }
    });

    let mut end = on_loopback(&database).with("instance", "ERP");
    end.test().fails(2, "instance");
    end.connection.as_object_mut().unwrap().remove("port");
    assert_reaches(&end, &database);
}
