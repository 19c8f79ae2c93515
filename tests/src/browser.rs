//! Drives headless Chromium over WebDriver, with a temporary profile.

use std::{fs, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    environment::clean_command,
    http::{HttpClient, Request},
    poll::{MAX_WAIT, eventually, within},
    ports::free_port,
    process::ChildProcess,
    programs::find_program,
    workspace,
};

/// The key of an element's id in a WebDriver response.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";
/// Time limit of one WebDriver command.
const STEP: Duration = Duration::from_secs(60);
/// The axe-core accessibility checker, by Deque Systems.
const AXE: &str = "testdata/page/axe.min.js";

/// A browser. An error in the script of any page fails the test that has it.
pub struct Browser {
    http: HttpClient,
    session: String,
    _driver: ChildProcess,
    _profile: TempDir,
}

impl Browser {
    /// Starts a browser that resolves `*.example` and `*.test` to 127.0.0.1, and accepts any certificate.
    pub fn start() -> Self {
        let profile = tempfile::Builder::new().prefix("usher-browser-").tempdir().expect("a directory can be made");
        let port = free_port();
        let mut command = clean_command(find_program("chromedriver"));
        command.arg(format!("--port={port}")).env("HOME", profile.path());
        let driver = ChildProcess::spawn(&mut command, &profile.path().join("driver.log")).expect("chromedriver runs");
        let http = HttpClient::local(port);
        eventually("the browser's driver", || match http.get("/status") {
            Ok(status) if status.json()["value"]["ready"] == true => Ok(()),
            other => Err(format!("{other:?}")),
        });
        let flags = [
            "--headless=new".to_owned(),
            "--no-sandbox".to_owned(),
            "--disable-dev-shm-usage".to_owned(),
            "--disable-gpu".to_owned(),
            "--host-resolver-rules=MAP *.example 127.0.0.1, MAP *.test 127.0.0.1".to_owned(),
            "--ignore-certificate-errors".to_owned(),
            format!("--user-data-dir={}", profile.path().join("profile").display()),
        ];
        let wanted = json!({"capabilities": {"alwaysMatch": {"goog:chromeOptions": {"args": flags}, "goog:loggingPrefs": {"browser": "SEVERE"}}}});
        let mut browser = Self { http, session: String::new(), _driver: driver, _profile: profile };
        let session = browser.call("POST", "/session", &wanted).unwrap_or_else(|error| panic!("a browser: {error}"));
        browser.session = session["sessionId"].as_str().expect("a session has an id").to_owned();
        browser
    }

    /// Opens a URL.
    pub fn open(&self, url: &str) {
        self.step("url", &json!({"url": url}));
    }

    /// Opens another window, in which further steps take place, and returns the handle of the former one.
    pub fn open_window(&self) -> Value {
        let former = self.call("GET", &self.path("window"), &Value::Null).expect("there is a window");
        self.switch_to(&self.step("window/new", &json!({"type": "window"}))["handle"]);
        former
    }

    pub fn switch_to(&self, window: &Value) {
        self.step("window", &json!({"handle": window}));
    }

    /// Presses the Back button.
    pub fn back(&self) {
        self.step("back", &json!({}));
    }

    /// The value of a JavaScript expression in the page.
    pub fn value_of(&self, expression: &str) -> Value {
        self.run_script(&format!("return {expression}"), &json!([]))
    }

    /// Waits until a JavaScript expression has this value.
    pub fn wait_for_value(&self, expression: &str, expected: impl Into<Value>) {
        let expected = expected.into();
        eventually(expression, || match self.value_of(expression) {
            found if found == expected => Ok(()),
            found => Err(format!("{found}, not {expected}, in {}", self.text())),
        });
    }

    /// Waits until the page says that it is live, or until it does not.
    pub fn wait_until_live(&self, is_live: bool) {
        self.wait_for_value("document.getElementById('live').hidden", !is_live);
    }

    /// The errors of scripts since the last call.
    pub fn take_script_errors(&self) -> Vec<Value> {
        let mut entries: Vec<Value> =
            serde_json::from_value(self.step("se/log", &json!({"type": "browser"}))).expect("a list");
        entries.retain(|entry| entry["source"] == "javascript");
        entries
    }

    /// Clicks the button with this text twice, as a mouse does.
    pub fn double_click(&self, text: &str) {
        let query = json!({"using": "xpath", "value": format!("//button[normalize-space()='{text}']")});
        let [down, up] = ["pointerDown", "pointerUp"].map(|kind| json!({"type": kind, "button": 0}));
        let target = json!({"type": "pointerMove", "origin": self.step("element", &query), "x": 0, "y": 0});
        let actions = json!([target, down, up, {"type": "pause", "duration": 150}, down, up]);
        self.run_script("arguments[0].scrollIntoView()", &json!([target["origin"]]));
        self.step("actions", &json!({"actions": [{"type": "pointer", "id": "mouse", "actions": actions}]}));
    }

    /// The URL of the current page.
    pub fn address(&self) -> String {
        self.run_script("return location.href", &json!([])).as_str().unwrap_or_default().to_owned()
    }

    /// Runs a script in the page and returns its result.
    pub fn run_script(&self, script: &str, arguments: &Value) -> Value {
        self.step("execute/sync", &json!({"script": script, "args": arguments}))
    }

    /// Runs an asynchronous script in the page. Its last argument is a callback that takes the result.
    pub fn run_until_done(&self, script: &str) -> Value {
        self.step("execute/async", &json!({"script": script, "args": []}))
    }

    /// The visible text of the page.
    pub fn text(&self) -> String {
        self.run_script("return document.body.innerText", &json!([])).as_str().unwrap_or_default().to_owned()
    }

    /// Waits until the page shows this text.
    pub fn wait_for_text(&self, text: &str) {
        eventually("text on the page", || {
            let seen = self.text();
            seen.contains(text).ok_or_else(|| format!("{text:?} is not in {seen}"))
        });
    }

    /// Waits until the page does not show this text.
    pub fn wait_until_gone(&self, text: &str) {
        eventually("text to go", || {
            let seen = self.text();
            if seen.contains(text) { Err(format!("{text:?} is still in {seen}")) } else { Ok(()) }
        });
    }

    /// Clicks the element at this XPath, waiting for it to appear.
    pub fn click(&self, path: &str) {
        self.act_on_element(path, "click", &json!({}));
    }

    /// Clicks the link with this text.
    pub fn follow(&self, text: &str) {
        self.click(&format!("//a[normalize-space()='{text}']"));
    }

    /// Clicks the button with this text.
    pub fn press(&self, text: &str) {
        self.click(&format!("//button[normalize-space()='{text}']"));
    }

    /// Replaces the text of the form field with this name.
    pub fn fill(&self, name: &str, text: &str) {
        let path = format!("//*[@name='{name}']");
        self.act_on_element(&path, "clear", &json!({}));
        self.act_on_element(&path, "value", &json!({"text": text}));
    }

    /// Presses a button of the page's dialog, and returns the dialog's text.
    pub fn answer_dialog(&self, button: &str) -> String {
        let text = eventually("a question", || {
            let text = self.run_script("return document.querySelector('dialog[open]')?.innerText", &json!([]));
            text.as_str().map(str::to_owned).ok_or("there is no dialog")
        });
        self.click(&format!("//dialog//button[.='{button}']"));
        text
    }

    /// Makes the page believe that the system prefers `light` or `dark` colours.
    pub fn prefer_colors(&self, scheme: &str) {
        let features = json!([{"name": "prefers-color-scheme", "value": scheme}]);
        self.step("goog/cdp/execute", &json!({"cmd": "Emulation.setEmulatedMedia", "params": {"features": features}}));
    }

    /// Sets the width of the page in pixels. It may be less than a window can have.
    pub fn resize(&self, width: u32) {
        let metrics = json!({"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false});
        self.step("goog/cdp/execute", &json!({"cmd": "Emulation.setDeviceMetricsOverride", "params": metrics}));
    }

    /// A screenshot of the page as PNG.
    pub fn screenshot(&self) -> Vec<u8> {
        let picture = self.call("GET", &self.path("screenshot"), &Value::Null).expect("a picture can be taken");
        STANDARD.decode(picture.as_str().unwrap_or_default()).expect("a picture is base64")
    }

    /// Accessibility problems that axe finds on the page.
    pub fn accessibility_problems(&self) -> Vec<String> {
        let axe = fs::read_to_string(workspace().join(AXE)).expect("axe is there");
        self.run_script(&axe, &json!([]));
        let found = self.run_until_done("axe.run().then(found => arguments[0](found.violations))");
        let told = |rule: &Value| format!("{}: {}", rule["help"], rule["nodes"][0]["html"]);
        found.as_array().expect("a list of rules").iter().map(told).collect()
    }

    /// Sends a command to the element at this XPath. Retries if the page replaces the element meanwhile.
    fn act_on_element(&self, path: &str, what: &str, body: &Value) {
        let query = json!({"using": "xpath", "value": path});
        let done = within(MAX_WAIT, || {
            let element = self.call("POST", &self.path("element"), &query)?;
            let id = element[ELEMENT].as_str().unwrap_or_default();
            self.call("POST", &self.path(&format!("element/{id}/{what}")), body)
        });
        done.unwrap_or_else(|error| panic!("{what} {path}: {error}\n{}", self.text()));
    }

    fn step(&self, what: &str, body: &Value) -> Value {
        self.call("POST", &self.path(what), body).unwrap_or_else(|error| panic!("{what}: {error}"))
    }

    fn path(&self, what: &str) -> String {
        format!("/session/{}/{what}", self.session)
    }

    fn call(&self, method: &str, path: &str, body: &Value) -> Result<Value, String> {
        let mut request = Request::new(method, path).timeout(STEP);
        if method == "POST" {
            request = request.body(body.to_string());
        }
        let answer = self.http.send(&request).map_err(|error| error.to_string())?;
        let value = answer.json()["value"].take();
        if answer.status == 200 { Ok(value) } else { Err(format!("{} {}", value["error"], value["message"])) }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let errors = if std::thread::panicking() { Vec::new() } else { self.take_script_errors() };
        // Ending the session closes the browser; killing only the driver would leave it running.
        let _ended = self.http.send(&Request::new("DELETE", &format!("/session/{}", self.session)).timeout(STEP));
        assert!(errors.is_empty(), "a script has failed: {errors:?}");
    }
}
