//! `warren standby start`, `rejoin` and `remove`. The command carries the tokens between the two clusters, so that
//! neither cluster learns a password of the other.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use warren_api::{StandbyAcceptRequest, StandbyOfferRequest, StandbyStatus, StandbyToken};

use super::long_call::{OUTAGE_MAX, POLL_INTERVAL, is_temporary, retry};
use super::status::{describe_copy, last_cut, peer_addresses};
use super::syntax::PrimaryUrl;
use super::unshipped;
use super::{PATH, PROGRESS_INTERVAL, Pairing, Rejoin};
use crate::escape::escaped;
use crate::operator::api::{Api, Failure, WriteMethod, decode};
use crate::operator::plan::{self, Consent};
use crate::operator::saved::MessageFile;
use crate::operator::{Connection, pluralize, read_text};

const PASSWORD_VARIABLE: &str = "WARREN_PRIMARY_PASSWORD";
/// How long to wait for the primary to report the first cut, which the standby's next request carries.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const ACCEPTED_HINT: &str = "the primary has accepted this cluster; repeat the command, or run `warren standby remove` on the primary";
const SAVED_HINT: &str = "the file is complete, so you can replay it with `warren standby replay`. Repeating the rejoin \
     saves the same messages to a new file";

/// Clients of both clusters.
struct Clusters<'a> {
    arguments: &'a Pairing,
    standby: Api,
    primary: Api,
    /// The primary's login, as `NAME:PASSWORD`.
    login: String,
}

pub(super) fn start(arguments: &Pairing) -> Result<(), Failure> {
    let clusters = Clusters::connect(arguments)?;
    clusters.send("follow", &clusters.exchange_tokens(false)?, ACCEPTED_HINT)?;
    arguments.connection.print(clusters.wait_for_copy()?, |status| describe_standby(&status))
}

pub(super) fn rejoin(Rejoin { file, pairing }: &Rejoin) -> Result<(), Failure> {
    let clusters = Clusters::connect(pairing)?;
    // A standby has nothing to save: the command is resuming a rejoin that was interrupted during the copy.
    let is_resumed = clusters.standby.get_as::<StandbyStatus>(PATH)?.state == "standby";
    // Creating the file first means that an unusable path is refused before either cluster changes.
    let create = || MessageFile::create(file.clone().unwrap_or_else(unshipped::default_path));
    let file = (!is_resumed).then(create).transpose()?;
    let acceptance = clusters.exchange_tokens(true)?;
    let saved = file.map(|file| clusters.save_unshipped(&acceptance, file)).transpose()?;
    clusters.send("follow", &acceptance, if is_resumed { ACCEPTED_HINT } else { SAVED_HINT })?;
    let mut response = clusters.wait_for_copy()?;
    if let Some(fields) = response.as_object_mut() {
        fields.insert("file".to_owned(), json!(saved.as_ref().map(|(path, _)| path.to_string_lossy())));
        fields.insert("unshipped".to_owned(), json!(saved.as_ref().map(|(_, count)| count)));
    }
    let summary = match saved {
        None => "An earlier run saved the unshipped messages.".to_owned(),
        Some((path, 0)) => format!("There were no unshipped messages, so {} is empty.", path.display()),
        Some((path, count)) => format!(
            "Saved {} to {}. Replay the file on the primary with `warren standby replay`.",
            pluralize(count, "unshipped message"),
            path.display()
        ),
    };
    pairing.connection.print(response, |status| format!("{}{summary}\n", describe_standby(&status)))
}

pub(super) fn remove(connection: &Connection) -> Result<(), Failure> {
    let api = connection.api()?;
    let before: StandbyStatus = api.get_as(PATH)?;
    plan::run(&api, WriteMethod::Delete, PATH, &Value::Null, Consent::Requested)?;
    connection.print(retry(|| api.get(PATH))?, |_: Value| {
        format!("Removed the standby at {}.\n", peer_addresses(&before))
    })
}

fn describe_standby(status: &StandbyStatus) -> String {
    format!(
        "This cluster is the standby of the primary at {} (epoch {}).\nThe last complete cut is at {}.\n",
        peer_addresses(status),
        status.epoch,
        last_cut(status)
    )
}

impl<'a> Clusters<'a> {
    /// Checks both addresses and logins, without changing anything.
    fn connect(arguments: &'a Pairing) -> Result<Self, Failure> {
        let url = PrimaryUrl::parse(&arguments.primary).map_err(|cause| {
            Failure::Usage(format!("invalid PRIMARY: {cause}; expected https://USER:PASSWORD@HOST:PORT"))
        })?;
        let login = format!("{}:{}", url.user, password(arguments, &url)?);
        if url.is_exposed() {
            eprintln!(
                "warning: the login and the certificates are sent to the primary without TLS; prefer https"
            );
        }
        let connection = &arguments.connection;
        let selection = connection.selection();
        let ca = match arguments.primary_ca.as_deref() {
            Some(ca) if ca.as_os_str() == "public" => None,
            ca => ca.or(selection.ca.as_deref()),
        };
        let (standby, primary) = (connection.api()?, Api::new(&url.address, &login, connection.timeout, ca)?);
        standby.get(PATH)?;
        primary.get(PATH).map_err(on_primary)?;
        Ok(Self { arguments, standby, primary, login })
    }

    /// Passes the standby's offer to the primary, and returns the acceptance.
    fn exchange_tokens(&self, rejoin: bool) -> Result<StandbyToken, Failure> {
        let offer = StandbyOfferRequest {
            addresses: Some(self.arguments.standby_address.clone()),
            max_lag_ms: self.arguments.max_lag.and_then(|lag| lag.as_millis().try_into().ok()),
            rejoin: Some(rejoin),
        };
        let StandbyToken { token } = self.standby.post(&format!("{PATH}/offer"), &offer)?;
        let accept = StandbyAcceptRequest { token, addresses: Some(self.arguments.primary_address.clone()) };
        self.primary.post(&format!("{PATH}/accept"), &accept).map_err(on_primary)
    }

    fn send(&self, step: &str, acceptance: &StandbyToken, hint: &'static str) -> Result<(), Failure> {
        let (path, body) = (format!("{PATH}/{step}"), json!(acceptance));
        let sent = plan::run(&self.standby, WriteMethod::Post, &path, &body, Consent::Requested);
        sent.map(drop).map_err(|failure| failure.with_hint(hint))
    }

    /// Fences the former primary and saves its unshipped messages. Returns the file's path and their number.
    fn save_unshipped(
        &self,
        acceptance: &StandbyToken,
        mut file: MessageFile,
    ) -> Result<(PathBuf, u64), Failure> {
        self.send("fence", acceptance, "this cluster still has all of its data; repeat the command")?;
        let status: StandbyStatus = decode(retry(|| self.standby.get(PATH))?)?;
        if status.state == "fenced" && status.last_cut.is_none() {
            eprintln!(
                "warning: the primary has no record of its cut, so all messages are saved; a replay duplicates those \
                 that were shipped"
            );
        }
        let saved = unshipped::download(&self.standby, &mut file).and_then(|()| file.finish());
        let hint = "this cluster is fenced and still has all of its data; repeat the command";
        let (path, count) = saved.map_err(|failure| failure.with_hint(hint))?;
        eprintln!("saved {} to {}", pluralize(count, "unshipped message"), path.display());
        Ok((path, count))
    }

    /// Shows the progress of the copy until the first cut is complete, and returns the status.
    fn wait_for_copy(self) -> Result<Value, Failure> {
        let connection = &self.arguments.connection;
        // The admin socket needs no login, so only a client that uses TCP ever needs this one.
        let selection = connection.selection();
        let mut fallback =
            Some(Api::new(selection.url(), &self.login, connection.timeout, selection.ca.as_deref())?);
        let (mut api, mut progress) = (self.standby, CopyProgress::new());
        loop {
            match api.get(PATH) {
                Ok(response) if progress.is_complete(&decode(response.clone())?)? => {
                    wait_until_reported(&self.primary);
                    return Ok(response);
                }
                Ok(_) => {}
                // The primary's users have replaced the standby's.
                Err(failure @ Failure::AccessDenied(_)) => {
                    api = fallback.take().ok_or_else(|| {
                        failure.with_hint(
                            "the copy continues; check `warren standby status` as one of the primary's users",
                        )
                    })?;
                }
                Err(failure) if is_temporary(&failure) && progress.healthy_at.elapsed() < OUTAGE_MAX => {}
                Err(failure) => {
                    return Err(failure
                        .with_hint("the copy continues; check `warren standby status` on another node"));
                }
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Waits briefly until the primary has learned of the cut, because it enforces the maximum lag only from then on.
fn wait_until_reported(primary: &Api) {
    let started = Instant::now();
    let is_pending = |status: StandbyStatus| status.last_cut.is_none() || status.stage != "following";
    while primary.get_as(PATH).is_ok_and(is_pending) && started.elapsed() < REPORT_TIMEOUT {
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn password(arguments: &Pairing, url: &PrimaryUrl) -> Result<String, Failure> {
    match (&url.password, &arguments.primary_password_file) {
        (Some(_), Some(_)) => Err(Failure::Usage(
            "pass the password either in PRIMARY or with --primary-password-file".to_owned(),
        )),
        (Some(password), None) => Ok(password.clone()),
        (None, Some(file)) => Ok(read_text(file)?.trim_end_matches(['\r', '\n']).to_owned()),
        (None, None) => std::env::var(PASSWORD_VARIABLE).map_err(|_| {
            Failure::Usage(format!(
                "PRIMARY has no password: add it, pass --primary-password-file, or set {PASSWORD_VARIABLE}"
            ))
        }),
    }
}

/// Attributes a failure to the primary, to which the usual hints about `--node` and `--user` do not apply.
fn on_primary(failure: Failure) -> Failure {
    let hint = if failure.is_unknown_ca() {
        Some("pass the CA certificate that issued the primary's certificate with --primary-ca")
    } else if let Failure::AccessDenied(_) = failure {
        Some("PRIMARY needs the login of one of the primary's administrators")
    } else if let Failure::NotFound { .. } = failure {
        Some("check that PRIMARY is the HTTP API of a Warren release that supports a standby")
    } else {
        None
    };
    Failure::Annotated { prefix: "primary: ", failure: Box::new(failure), hint }
}

/// Tracks a copy between polls.
struct CopyProgress {
    /// When the standby was last seen to be in contact with the primary.
    healthy_at: Instant,
    received_bytes: u64,
    /// The last line of progress, and when it was printed.
    printed: (String, Instant),
}

impl CopyProgress {
    fn new() -> Self {
        let now = Instant::now();
        Self { healthy_at: now, received_bytes: 0, printed: (String::new(), now) }
    }

    /// Prints the progress.
    ///
    /// # Errors
    /// Fails if the standby has not reached the primary for [`OUTAGE_MAX`].
    fn is_complete(&mut self, status: &StandbyStatus) -> Result<bool, Failure> {
        // A load balancer may pick a node that still has the former role.
        let is_standby = status.state == "standby";
        // A standby that is paired again still has an old cut, which does not show that the link works.
        if is_standby && status.last_cut.is_some() && status.connected {
            return Ok(true);
        }
        let is_healthy = status.connected && status.error.is_none();
        if is_standby && (is_healthy || status.received_bytes > self.received_bytes) {
            self.healthy_at = Instant::now();
        }
        self.received_bytes = self.received_bytes.max(status.received_bytes);
        if self.healthy_at.elapsed() >= OUTAGE_MAX {
            return Err(stalled(status));
        }
        let line = match &status.error {
            Some(error) => format!("waiting: {}", escaped(error)),
            None if status.copy.total == 0 => "connecting to the primary".to_owned(),
            None => format!("copied {}", describe_copy(status)),
        };
        if line != self.printed.0
            && (self.printed.0.is_empty() || self.printed.1.elapsed() >= PROGRESS_INTERVAL)
        {
            eprintln!("{line}");
            self.printed = (line, Instant::now());
        }
        Ok(false)
    }
}

fn stalled(status: &StandbyStatus) -> Failure {
    let addresses = peer_addresses(status);
    let cause = status.error.as_deref().unwrap_or("no response");
    let text = format!(
        "failed to replicate from the primary at {addresses} for {} s: {cause}",
        OUTAGE_MAX.as_secs()
    );
    Failure::Failed(text).with_hint(
        "the standby keeps trying. Allow traffic to the primary's cluster ports, or run `warren standby start` again \
         with --primary-address. To give up, run `warren standby remove` on the primary",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_fails_with_the_standbys_error_only_after_a_long_stall() {
        let long_ago = Instant::now().checked_sub(OUTAGE_MAX).unwrap();
        let error = Some("connection refused".to_owned());
        let failing = StandbyStatus { state: "standby".into(), error, ..StandbyStatus::default() };
        let mut progress = CopyProgress::new();
        assert!(!progress.is_complete(&failing).unwrap());
        progress.healthy_at = long_ago;
        let failure = progress.is_complete(&failing).unwrap_err();
        assert!(failure.to_string().ends_with("for 30 s: connection refused"), "{failure}");
        assert!(failure.hint().unwrap().contains("--primary-address"));
        assert!(!progress.is_complete(&StandbyStatus { received_bytes: 1, ..failing }).unwrap());
    }
}
