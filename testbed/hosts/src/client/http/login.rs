//! The requests before the operations: `setup` once for a run, and `login` for each session.

use std::mem;

use hyper::StatusCode;
use hyper::header::LOCATION;
use serde_json::Value;
use testbed::spec::system::http::{Meaning, Route};

use super::connection::Reply;
use super::reply::is_of_wrong_request;
use super::{HttpClient, Mistake};

/// Why a session is not logged in.
pub(super) enum NoLogin {
    /// The server may take the same request later.
    NotNow,
    Wrong(Mistake),
}

impl From<Mistake> for NoLogin {
    fn from(mistake: Mistake) -> Self {
        Self::Wrong(mistake)
    }
}

impl HttpClient {
    /// Logs the session in, unless it is. After an error, the transcript has the failed request.
    pub(super) async fn log_in(&mut self) -> Result<(), NoLogin> {
        if self.is_logged_in {
            return Ok(());
        }
        let layout = self.hosts.layout().clone();
        let client = layout.system().client();

        let ledger = self.alarm.http.clone();
        let mut setup = ledger.setup.lock().await;
        while let Some(route) = client.setup.get(setup.done) {
            self.memory = setup.session.clone();
            self.step("setup", route).await?;
            setup.session = mem::take(&mut self.memory);
            setup.done += 1;
        }
        self.memory = setup.session.without_cookies();
        drop(setup);

        for route in &client.login {
            self.step("login", route).await?;
        }
        self.is_logged_in = true;
        Ok(())
    }

    async fn step(&mut self, list: &str, route: &Route) -> Result<(), NoLogin> {
        list.clone_into(&mut self.transcript);
        let sent = self.send(route, Value::Null, false, true).await?;
        let reply = sent.reply.map_err(|_| NoLogin::NotNow)?;

        let is_expected = route.expect.iter().all(|pattern| pattern.matches(&reply.body));
        match route.statuses.get(reply.status.as_u16()) {
            Some(Meaning::Ok) => {}
            Some(_) => return Err(NoLogin::NotNow),
            None if reply.status.is_success() => {}
            None if is_of_wrong_request(reply.status) => return Err(Mistake::Step.into()),
            None => return Err(NoLogin::NotNow),
        }
        if !is_expected {
            return Err(Mistake::Step.into());
        }
        Ok(self.memory.save(route, &reply)?)
    }

    /// Whether the reply to an operation says that the session has ended, as it does when a server
    /// has lost it.
    pub(super) fn asks_for_login(&self, route: &Route, reply: &Reply) -> bool {
        let client = self.hosts.layout().system().client();
        let code = reply.status.as_u16();
        let is_stated = route.statuses.get(code).or(client.statuses.get(code)).is_some();
        let is_denied = matches!(reply.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);

        let location = reply.headers.get(LOCATION).and_then(|text| text.to_str().ok());
        let leads_to_login = |step: &Route| {
            let page = step.request_line().1.text().split('?').next().unwrap_or_default();
            let path = location.and_then(|text| text.split('?').next()).unwrap_or_default();
            reply.status.is_redirection() && page != "/" && path.ends_with(page)
        };
        (is_denied && !is_stated && !client.login.is_empty())
            || client.login.iter().any(leads_to_login)
    }
}
