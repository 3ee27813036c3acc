//! Chromium without a window, controlled through its DevTools protocol over a pipe.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    path::Path,
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
};

use serde_json::{Value, json};

/// The browser reads commands from file 3, and writes replies to file 4. Each message ends with a
/// zero byte.
const START: &str = "exec chromium --headless=new --no-sandbox --disable-gpu --no-first-run --remote-debugging-pipe \
    --user-data-dir=\"$0\" about:blank 3<&0 4>&1 </dev/null >/dev/null 2>&1";

/// Browser with one page.
pub(crate) struct Chromium {
    process: Child,
    commands: ChildStdin,
    replies: BufReader<ChildStdout>,
    session: Option<String>,
    last_id: u64,
    /// Events since the start, such as errors and requests.
    events: Vec<Value>,
}

impl Chromium {
    /// Starts the browser with an empty page. `dir` is for its files.
    pub(crate) fn start(dir: &Path) -> Self {
        let mut command = Command::new("sh");
        command.args(["-c", START]).arg(dir);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().expect("a shell");
        let mut browser = Self {
            commands: process.stdin.take().expect("a pipe"),
            replies: BufReader::new(process.stdout.take().expect("a pipe")),
            process,
            session: None,
            last_id: 0,
            events: Vec::new(),
        };

        let target = browser.call("Target.createTarget", json!({"url": "about:blank"}));
        let target = json!({"targetId": target["targetId"], "flatten": true});
        let session = browser.call("Target.attachToTarget", target);
        browser.session = session["sessionId"].as_str().map(str::to_owned);

        for domain in ["Page", "Runtime", "Log", "Network"] {
            browser.call(&format!("{domain}.enable"), json!({}));
        }
        browser
    }

    /// Opens a page, and waits until it is loaded and drawn.
    pub(crate) fn open(&mut self, url: &str) {
        self.call("Page.navigate", json!({"url": url}));
        self.run(
            "new Promise((done) => {
                const look = () => (document.readyState === 'complete' ? requestAnimationFrame(() => done()) : setTimeout(look, 10));
                look();
            })",
        );
    }

    /// Runs a script in the page, waits until the page is drawn again, and returns the value.
    pub(crate) fn run(&mut self, script: &str) -> Value {
        let script = format!(
            "(async () => {{ const value = await ({script});
                await new Promise((done) => requestAnimationFrame(() => setTimeout(done))); return value; }})()"
        );
        let result = self.call(
            "Runtime.evaluate",
            json!({"expression": script, "awaitPromise": true, "returnByValue": true}),
        );
        assert!(result["exceptionDetails"].is_null(), "{script}: {result}");
        result["result"]["value"].clone()
    }

    /// Errors and messages in the console, and requests to anything but data of the page and
    /// addresses that begin with `own`.
    pub(crate) fn errors(&self, own: &str) -> Vec<&Value> {
        let is_error = |event: &&Value| match event["method"].as_str() {
            Some("Runtime.exceptionThrown" | "Runtime.consoleAPICalled" | "Log.entryAdded") => true,
            Some("Network.requestWillBeSent") => {
                let url = event["params"]["request"]["url"].as_str().unwrap_or_default();
                !url.starts_with(own) && !url.starts_with("data:")
            }
            _ => false,
        };
        self.events.iter().filter(is_error).collect()
    }

    /// Sends a command of the DevTools protocol, and returns its result.
    pub(crate) fn call(&mut self, method: &str, params: Value) -> Value {
        self.last_id += 1;
        let mut command = json!({"id": self.last_id, "method": method, "params": params});
        if let Some(session) = &self.session {
            command["sessionId"] = json!(session);
        }
        write!(self.commands, "{command}\0")
            .expect("chromium is running; install it with `apt-get install chromium`");

        loop {
            let mut reply = Vec::new();
            self.replies.read_until(0, &mut reply).expect("a reply");
            reply.pop();
            let mut reply: Value = serde_json::from_slice(&reply)
                .expect("chromium is running; install it with `apt-get install chromium`");

            if reply["id"] == self.last_id {
                assert!(reply["error"].is_null(), "{method}: {reply}");
                return reply["result"].take();
            }
            self.events.push(reply);
        }
    }
}

impl Drop for Chromium {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
