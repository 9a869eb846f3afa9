//! Tests of the precedence of the layers, and of the messages for invalid settings.

use super::*;

fn load(file: Option<&str>, variables: &[(&str, &str)], flags: Layer) -> Result<StartConfig, String> {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("relais.toml");
    if let Some(text) = file {
        std::fs::write(&path, text).expect("a file");
    }
    let variables = variables.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
    StartConfig::load(file.map(|_| path.as_path()), variables, flags, "Host-7.local")
        .map_err(|error| error.to_string().replace(&path.display().to_string(), "relais.toml"))
}

fn slots_flag(text: &str) -> Layer {
    Layer { slots: Some(RawSetting::flag("--slots", text)), ..Layer::default() }
}

#[test]
fn defaults_match_the_documentation() {
    let config = load(None, &[], Layer::default()).unwrap();
    assert_eq!(config.name.as_str(), "host-7.local");
    assert!(!config.name_given);
    assert_eq!(config.http.to_string(), "127.0.0.1:7700");
    assert_eq!(config.listen.to_string(), "0.0.0.0:7800");
    assert_eq!(config.data_dir, PathBuf::from("./relais-data"));
    assert_eq!((config.slots, config.join, config.advertise), (None, None, None));
    assert_eq!((config.insecure_http, config.log_format), (false, LogFormat::Text));
    assert_eq!(config.min_free, 64 << 20);
    assert_eq!(load(Some("min_free = \"2GiB\""), &[], Layer::default()).unwrap().min_free, 2 << 30);
    assert_eq!(load(None, &[("RELAIS_MIN_FREE", "0")], Layer::default()).unwrap().min_free, 0);
    assert_eq!(config.stop_timeout_ms, 600_000);
    assert_eq!(load(Some("stop_timeout = \"30s\""), &[], Layer::default()).unwrap().stop_timeout_ms, 30_000);
    assert_eq!(load(None, &[("RELAIS_STOP_TIMEOUT", "1h")], Layer::default()).unwrap().stop_timeout_ms, 3_600_000);
    assert!(load(None, &[("RELAIS_MIN_FREE", "1 cup")], Layer::default()).unwrap_err().contains("64MiB"));
    let max_output =
        |text| load(None, &[("RELAIS_MAX_OUTPUT", text)], Layer::default()).map(|config| config.max_output);
    assert_eq!((config.max_output, max_output("1GiB").unwrap()), (None, Some(1 << 30)));
    assert_eq!(load(Some("max_output = \"5MiB\""), &[], Layer::default()).unwrap().max_output, Some(5 << 20));
    assert!(max_output("0").unwrap_err().contains("at least 1MiB"));
    assert_eq!(config.http_tls, HttpTls::Cluster);
    let own = load(Some("http_tls = \"a.pem, b.pem\""), &[], Layer::default()).unwrap().http_tls;
    assert_eq!(own, HttpTls::Files { certificate: "a.pem".into(), key: "b.pem".into() });
    let job_users = |text| load(None, &[("RELAIS_JOB_USERS", text)], Layer::default()).map(|config| config.job_users);
    assert_eq!((config.job_users, job_users("jobs, backup").unwrap()), (vec![], vec!["jobs".into(), "backup".into()]));
    assert!(job_users("jobs,,a").unwrap_err().contains("jobs,backup"));
}

#[test]
fn files_of_windows_editors_are_read() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("relais.toml");
    let text = "\u{feff}name = \"a\"\r\nslots = 3\r\n";
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes(), &utf16] {
        std::fs::write(&path, bytes).expect("a file");
        let config = StartConfig::load(Some(&path), std::iter::empty(), Layer::default(), "h").expect("good settings");
        assert_eq!((config.name.as_str(), config.slots), ("a", Some(3)));
    }
    std::fs::write(&path, b"name = \"a\"\n# f\xFCr\n").expect("a file");
    let error = StartConfig::load(Some(&path), std::iter::empty(), Layer::default(), "h").expect_err("it is no text");
    assert!(error.to_string().contains("line 2 contains the byte 0xFC"), "{error}");
}

#[test]
fn numbers_may_have_quotes_and_labels_may_lack_them() {
    let read = |file| {
        let config = load(Some(file), &[], Layer::default()).expect("valid");
        (config.slots, config.cpu_millis, config.labels)
    };
    let clean = read("slots = 1_000\ncpu = 1.5\n[labels]\ngpu = \"true\"\nversion = \"1.10\"\n");
    assert_eq!((clean.0, clean.1), (Some(1_000), Some(1_500)));
    assert_eq!(read("slots = \"1000\"\ncpu = \"1.5\"\n[labels]\ngpu = true\nversion = 1.10\n"), clean);
}

#[test]
fn flags_override_the_environment_which_overrides_the_file() {
    let file = "slots = 1\nname = \"a\"\n[labels]\nzone = \"eu\"\ndisk = \"ssd\"\n";
    let only_file = load(Some(file), &[], Layer::default()).unwrap();
    assert_eq!((only_file.slots, only_file.name.as_str()), (Some(1), "a"));
    assert!(only_file.name_given);

    let variables = [("RELAIS_SLOTS", "2"), ("RELAIS_LABELS", "zone=us,failure_domain=r1"), ("RELAIS_TOKEN", "x")];
    let with_variables = load(Some(file), &variables, Layer::default()).unwrap();
    assert_eq!(with_variables.slots, Some(2));
    assert_eq!(with_variables.labels["zone"], "us");
    assert_eq!(with_variables.labels["disk"], "ssd");
    assert_eq!(with_variables.failure_domain(), Some("r1"));

    let with_flags = load(Some(file), &variables, slots_flag("3")).unwrap();
    assert_eq!((with_flags.slots, with_flags.name.as_str()), (Some(3), "a"));
    let empty = load(Some(file), &[("RELAIS_SLOTS", "")], Layer::default()).unwrap();
    assert_eq!(empty.slots, Some(1));
}

#[test]
fn errors_in_the_file_have_the_line_number() {
    let table = [
        ("name = \"a\"\nslot = 4\n", "relais.toml line 2: unknown field `slot`"),
        ("\n\nslots = \"many\"\n", "slots `many` (relais.toml line 3) is not a number"),
        ("[labels]\nzone = [\"eu\"]\n", "relais.toml line 2: expected a single value"),
        ("\nname = 7\n", "relais.toml line 2: is 7, but must be a string"),
        ("name = \n", "relais.toml line 1:"),
        ("name = \"a\"\n\nslots = 200000\n", "slots `200000` (relais.toml line 3) is not a number from 0 to 100000"),
        ("[labels]\nzone = \"eu\"\nBAD = \"x\"\n", "label `BAD=x` (relais.toml line 3) has an invalid key"),
    ];
    for (text, expected) in table {
        let error = load(Some(text), &[], Layer::default()).unwrap_err();
        assert!(error.starts_with(expected), "{error}");
        assert!(!error.contains('\n'), "{error}");
    }
    let missing = StartConfig::load(Some(Path::new("/nowhere/x.toml")), [], Layer::default(), "h").unwrap_err();
    assert!(missing.to_string().starts_with("can't read the config file /nowhere/x.toml"), "{missing}");
}

#[test]
fn errors_have_the_value_and_its_origin() {
    let table = [
        ("RELAIS_SLOTS", "-1", "slots `-1` (RELAIS_SLOTS) is not a number from 0 to 100000"),
        ("RELAIS_CPU", "two", "cpu `two` (RELAIS_CPU) is not a valid number of cores"),
        ("RELAIS_MEMORY", "much", "memory `much` (RELAIS_MEMORY) is not a size"),
        ("RELAIS_NAME", "N 1", "name `N 1` (RELAIS_NAME) is not a valid node name"),
        ("RELAIS_HTTP", "7700", "http `7700` (RELAIS_HTTP) has a missing or invalid port"),
        ("RELAIS_HTTP_TLS", "cert.pem", "http_tls `cert.pem` (RELAIS_HTTP_TLS) is neither `cluster` nor CERT,KEY"),
        ("RELAIS_LISTEN", "host:7800", "listen `host:7800` (RELAIS_LISTEN) is not an IP address"),
        (
            "RELAIS_ADVERTISE",
            "0.0.0.0:7800",
            "advertise `0.0.0.0:7800` (RELAIS_ADVERTISE) is not reachable from other nodes",
        ),
        ("RELAIS_ADVERTISE_HTTP", "n1:7700", "advertise_http `n1:7700` (RELAIS_ADVERTISE_HTTP) is not a valid URL"),
        ("RELAIS_LOG_FORMAT", "xml", "log_format `xml` (RELAIS_LOG_FORMAT) is neither `text` nor `json`"),
        ("RELAIS_INSECURE_HTTP", "maybe", "insecure_http `maybe` (RELAIS_INSECURE_HTTP) is neither"),
        ("RELAIS_LABELS", "zone", "label `zone` (RELAIS_LABELS) is not a valid label; use KEY=VALUE"),
        (
            "RELAIS_STOP_TIMEOUT",
            "soon",
            "stop_timeout `soon` (RELAIS_STOP_TIMEOUT) is not a duration; use a value such as 30s",
        ),
        ("RELAIS_WITNESS", "maybe", "witness `maybe` (RELAIS_WITNESS) is neither `true` nor `false`"),
        ("RELAIS_JOIN", "10.0.0.5:7800", "--join needs the cluster's join token"),
        ("RELAIS_JOIN_TOKEN", "rl1.abc", "a join token needs --join ADDR"),
    ];
    for (variable, text, expected) in table {
        let error = load(None, &[(variable, text)], Layer::default()).unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn join_tokens_are_checked_but_never_shown() {
    let joining = |token| load(None, &[("RELAIS_JOIN", "n1:7800"), ("RELAIS_JOIN_TOKEN", token)], Layer::default());
    let config = joining("rl1.secret").unwrap();
    let target = config.join.clone().unwrap();
    assert_eq!((target.addr.to_string().as_str(), target.token.unwrap().reveal()), ("n1:7800", "rl1.secret"));
    assert!(!format!("{config:?}").contains("secret"));
    for token in ["rlt_secret", "secret", "rl1.", "rl1.secret two"] {
        let error = joining(token).unwrap_err();
        assert!(error.contains("`relais token create`") && !error.contains("secret"), "{error}");
    }
}

#[test]
fn more_than_16_labels_are_refused() {
    let list: Vec<String> = (0..17).map(|n| format!("k{n}=v")).collect();
    let error = load(None, &[("RELAIS_LABELS", &list.join(","))], Layer::default()).unwrap_err();
    assert!(error.starts_with("there are 17 labels, but a node can have at most 16"), "{error}");
}

#[test]
fn a_witness_can_not_have_slots() {
    let config = load(None, &[("RELAIS_WITNESS", "true")], Layer::default()).unwrap();
    assert!(config.witness);
    let both = load(None, &[("RELAIS_WITNESS", "yes"), ("RELAIS_SLOTS", "2")], Layer::default()).unwrap_err();
    assert!(both.starts_with("a witness doesn't run jobs"), "{both}");
}

#[test]
fn effective_settings_have_their_origin() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("relais.toml");
    std::fs::write(&path, "slots = 3\njoin = \"n1:7800\"\n[labels]\nzone = \"eu\"\n").expect("a file");
    let variables = [("RELAIS_HTTP", "127.0.0.1:8800"), ("RELAIS_JOIN_TOKEN", "rl1.secret")];
    let variables = variables.map(|(k, v)| (k.to_owned(), v.to_owned()));
    let rows = StartConfig::effective_settings(Some(&path), variables, "h").expect("good settings");
    let row = |name: &str| rows.iter().find(|row| row.setting == name).unwrap_or_else(|| panic!("{name} is missing"));
    let line = |n: u32| format!("{} line {n}", path.display());
    assert_eq!((row("slots").value.as_str(), row("slots").origin.clone()), ("3", line(1)));
    assert_eq!((row("labels.zone").value.as_str(), row("labels.zone").origin.clone()), ("eu", line(4)));
    assert_eq!((row("http").value.as_str(), row("http").origin.as_str()), ("127.0.0.1:8800", "RELAIS_HTTP"));
    assert_eq!((row("min_free").value.as_str(), row("min_free").origin.as_str()), ("64MiB", DEFAULT_ORIGIN));
    assert_eq!((row("stop_timeout").value.as_str(), row("stop_timeout").origin.as_str()), ("10m", DEFAULT_ORIGIN));
    assert!(rows.iter().all(|row| !row.value.contains("rl1.secret")), "{rows:?}");
    assert_eq!(row("token").origin, "RELAIS_JOIN_TOKEN");
}

#[test]
fn an_ephemeral_node_is_worker_only() {
    let config = load(None, &[("RELAIS_EPHEMERAL", "true")], Layer::default()).unwrap();
    assert!(config.ephemeral && config.worker_only);

    let both = load(None, &[("RELAIS_EPHEMERAL", "true"), ("RELAIS_WITNESS", "true")], Layer::default()).unwrap_err();
    assert!(both.to_string().contains("--witness or --ephemeral"), "{both}");
}
