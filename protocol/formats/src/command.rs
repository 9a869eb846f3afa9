//! The payload of an `exec` job.
//!
//! Validation only looks at the JSON. So a valid payload can still fail on a node, for example because a command or a
//! folder is missing there.

use crate::description::types::{choice, map, octal, or_secret, text, texts, verbatim};
use crate::description::{Change, Field};
use crate::job_payload::{fields_of, string, string_map};
use crate::written::syntax::{Syntax, custom, flattened};
use crate::written::{Input, Invalid, Parsed, Templated};
use crate::{record, schema};
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::mount::{MOUNTS_MAX, Mount};
use relais_protocol::json_text::Json;
use relais_protocol::size::parse_bytes;

/// The variable with the input of an array's member.
pub const ARRAY_INPUT: &str = "RELAIS_ARRAY_INPUT";
/// The variables of clients that a job may set, although their names begin with `RELAIS_`.
const CLIENT_VARIABLES: [&str; 3] = ["RELAIS_ADDR", "RELAIS_NAMESPACE", "RELAIS_TOKEN"];
const COMMAND_SHAPE: &str = "must be an array of strings, such as [\"python3\", \"report.py\"]";

record! {
    /// A command, as it is written.
    pub struct CommandFields {
        /// The program and its arguments. Optional if `image` is set.
        command: Templated<Vec<String>> =
            custom(texts().with("example", vec!["echo", "hello"]), command).adjusted(Field::also_for_services),
        /// How the program runs.
        program: ProgramFields = flattened::<ProgramFields>(),
    }
}

record! {
    /// The fields beside `command`. Steps and services have them beside the fields of their jobs.
    pub struct ProgramFields {
        /// Additional environment variables.
        env: Templated<Vec<(String, String)>> = shared(custom(map(or_secret(verbatim())), |env| string_map(env, variable)))
            .or(Vec::new())
            .adjusted(|field| field.also_merged_by(Change::Step)),
        /// The working directory; by default, a new private directory.
        cwd: Templated<String> = shared(custom(text().with("pattern", "^/"), cwd)),
        /// The program's standard input.
        stdin: Templated<String> =
            shared(custom(or_secret(text()), |stdin| stdin.text().map_err(|_| stdin.invalid("must be a string")))),
        /// The user that the program runs as. The node must allow it.
        user: Templated<String> = shared(custom(text().with("minLength", 1), user)),
        /// The umask for files that the program creates.
        umask: Templated<u32> = shared(custom(octal("^0?[0-7]{3}$").with("default", "077"), umask)),
        /// What to do with background processes that the program leaves running.
        background: Templated<Background> = custom(choice(&["kill", "keep"]), background)
            .or(Background::Kill)
            .adjusted(|field| field.only_if(JobKind::runs_program)),
        /// The container image to run the program in.
        image: Templated<String> = shared(custom(text().shown_as::<schema::Image>(), image)),
        /// Paths on the node to mount in the container.
        mounts: Templated<Vec<Mount>> = shared(custom(texts().shown_as::<schema::Mounts>(), mounts)).or(Vec::new()),
        /// The size of /dev/shm in the container.
        shm_size: Templated<u64> = shared(custom(text().shown_as::<schema::Size>(), shm_bytes)),
    }
}

/// Marks a field that services share with the jobs that run a program.
fn shared<T>(syntax: Syntax<T>) -> Syntax<T> {
    syntax.adjusted(|field| field.also_for_services().only_if(JobKind::runs_program))
}

/// The payload of an `exec` job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecPayload {
    /// The program and its arguments. If it is empty, the command of the image runs.
    pub command: Vec<String>,
    /// Additional environment variables.
    pub env: Vec<(String, String)>,
    /// The working folder. If there is none, the job gets a new private folder.
    pub cwd: Option<String>,
    /// The standard input.
    pub stdin: Option<String>,
    /// What happens to processes that the command leaves running.
    pub background: Background,
    /// The user that the command runs as; `None` for the one that the node chooses.
    pub user: Option<String>,
    /// The permissions that the command's new files don't get; `None` for all but those of their owner.
    pub umask: Option<u32>,
    /// The image of the container in which it runs, if any.
    pub image: Option<String>,
    /// What it asks of that container.
    pub container: ContainerOptions,
}

/// What a job asks of its container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ContainerOptions {
    /// The folders and files of the node that it sees.
    pub mounts: Vec<Mount>,
    /// The size of its `/dev/shm`; `None` for the default of the engine.
    pub shm_bytes: Option<u64>,
}

/// What happens to the processes that a command leaves running when it ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Background {
    /// They are killed.
    #[default]
    Kill,
    /// They go on, and nothing controls them any more.
    Keep,
}

impl ExecPayload {
    /// Parses and validates a payload.
    ///
    /// # Errors
    /// Returns the first error.
    pub fn parse(payload: Json) -> Parsed<Self> {
        if payload.member("files").is_some() {
            return Err(Invalid::new("/payload/files", "belongs next to `payload`, not inside it"));
        }
        let CommandFields { command, program, .. } = fields_of(payload)?;
        let has_image = program.image.is_given();

        let words = command.optional()?;
        if !has_image && words.as_ref().is_none_or(Vec::is_empty) {
            let why = if words.is_some() {
                "must name a program".to_owned()
            } else {
                format!("is required, and {COMMAND_SHAPE}")
            };
            return Err(command.invalid(why));
        }
        let mut payload = Self {
            command: words.unwrap_or_default(),
            env: program.env.get()?,
            cwd: program.cwd.optional()?,
            stdin: program.stdin.optional()?.filter(|text| !text.is_empty()),
            background: program.background.get()?,
            user: program.user.optional()?,
            umask: program.umask.optional()?,
            image: program.image.optional()?,
            container: ContainerOptions::default(),
        };

        if has_image && payload.background == Background::Keep {
            let why = "can't be `keep` with an image, because the container stops when the command exits";
            return Err(program.background.invalid(why));
        }
        if !has_image {
            let why = "only applies to containers; add an `image`, or remove this field";
            program.mounts.forbid(why)?;
            program.shm_size.forbid(why)?;
        }
        payload.container = ContainerOptions { mounts: program.mounts.get()?, shm_bytes: program.shm_size.optional()? };
        Ok(payload)
    }
}

fn command(input: &Input) -> Parsed<Vec<String>> {
    if !input.json().is_list() {
        return Err(input.invalid(format!("{COMMAND_SHAPE}; for a shell command, use [\"sh\", \"-c\", \"…\"]")));
    }
    let word = |(position, item): (usize, Input)| {
        let word = string(&item)?;
        fits(word.len(), string_bytes_max(), "an argument").map_err(|why| item.invalid(why))?;
        if position == 0 && word.is_empty() { Err(item.invalid("must name a program")) } else { Ok(word) }
    };
    input.items().enumerate().map(word).collect()
}

fn variable(entry: &Input, value: String) -> Parsed<(String, String)> {
    let name = entry.name();
    if name.is_empty() || name.contains(['=', '\0']) {
        return Err(entry.invalid("is not a valid environment variable name"));
    }
    if name.starts_with("RELAIS_") && !CLIENT_VARIABLES.contains(&name) {
        return Err(entry.invalid("is reserved; choose a name that does not start with RELAIS_"));
    }
    fits(value.len(), string_bytes_max().saturating_sub(name.len() + 1), "a variable")
        .map_err(|why| entry.invalid(why))?;
    Ok((name.to_owned(), value))
}

fn cwd(input: &Input) -> Parsed<String> {
    let cwd = Some(string(input)?).filter(|cwd| cwd.starts_with('/'));
    cwd.ok_or_else(|| input.invalid("must be an absolute path; omit it to use a private directory"))
}

fn user(input: &Input) -> Parsed<String> {
    let name = string(input)?;
    if name.is_empty() || name.contains([':', '/']) || name.contains(char::is_control) {
        return Err(input.invalid("must be a user name, such as `backup`"));
    }
    Ok(name)
}

fn umask(input: &Input) -> Parsed<u32> {
    let digits = input.as_str().filter(|text| (3..=4).contains(&text.len()) && !text.starts_with('+'));
    match digits.and_then(|digits| u32::from_str_radix(&digits, 8).ok()) {
        Some(mask @ ..=0o777) => Ok(mask),
        _ => Err(input.invalid("must be three octal digits in quotes, such as \"022\"")),
    }
}

fn background(input: &Input) -> Parsed<Background> {
    let choices = [("kill", Background::Kill), ("keep", Background::Keep)];
    input.choice(&choices).map_err(|_| input.invalid("must be `kill` or `keep`"))
}

fn image(input: &Input) -> Parsed<String> {
    let name = string(input)?;
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-/:@".contains(c);
    let is_valid =
        name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.len() <= 500 && name.chars().all(is_plain);
    // With `..`, a name could lead out of what a node's pattern allows.
    if !is_valid || name.contains("..") {
        return Err(input.invalid("must be an image name, such as docker.io/library/python:3.13"));
    }
    Ok(name)
}

fn mounts(input: &Input) -> Parsed<Vec<Mount>> {
    if !input.json().is_list() || input.json().count() > MOUNTS_MAX {
        let shape = format!("must be an array of up to {MOUNTS_MAX} strings, such as [\"/srv/models:/models:ro\"]");
        return Err(input.invalid(shape));
    }

    let mut mounts: Vec<Mount> = Vec::new();
    for item in input.items() {
        let mount = Mount::parse(&string(&item)?).map_err(|why| item.invalid(why))?;
        if mounts.iter().any(|earlier| earlier.target == mount.target) {
            return Err(item.invalid("uses the same container path as an earlier mount; remove one of them"));
        }
        mounts.push(mount);
    }
    Ok(mounts)
}

fn shm_bytes(input: &Input) -> Parsed<u64> {
    match parse_bytes(&string(input)?) {
        Ok(0) => Err(input.invalid("must be greater than 0; omit it to use the default of 64 MiB")),
        parsed => parsed.map_err(|why| input.invalid(why)),
    }
}

/// Returns how many bytes Linux takes in one argument, or in one variable with its name: 32 pages, with a final NUL.
#[must_use]
pub fn string_bytes_max() -> usize {
    let page = nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE).ok().flatten();
    page.map_or(4_096, |bytes| bytes as usize) * 32 - 1
}

/// Checks that the input of an array's job, as JSON text, fits into the variable that an `exec` job gets.
///
/// # Errors
/// Says what is wrong with it.
pub fn check_array_input(kind: JobKind, input: &str) -> Result<(), String> {
    // The program would get the quotes and escapes of such a text.
    if kind.runs_program() && input.starts_with('"') && serde_json::from_str::<String>(input).is_err() {
        return Err("is not valid Unicode; if it is a file name that is not UTF-8, rename that file".to_owned());
    }

    let room = string_bytes_max() - ARRAY_INPUT.len() - 1;
    // Without its quotes and escapes, an input is never longer.
    if !kind.runs_program() || input.len() <= room {
        return Ok(());
    }
    fits(array_input_text(input).len(), room, "a variable")
}

/// Returns the input without the quotes of a JSON text. NUL characters are removed, since variables can't contain them.
#[must_use]
pub fn array_input_text(input: &str) -> String {
    serde_json::from_str::<String>(input).map_or_else(|_| input.to_owned(), |text| text.replace('\0', ""))
}

fn fits(bytes: usize, room: usize, what: &str) -> Result<(), String> {
    match bytes > room {
        true => Err(format!(
            "is too long ({bytes} bytes; Linux allows only {room} in {what}); pass the data through `stdin` or in a file"
        )),
        false => Ok(()),
    }
}
