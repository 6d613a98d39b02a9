// The page's connection to its update stream. It is in one of these states:
//
//   connecting    A stream has been requested, or will be once the tab is visible.
//   live          The stream has delivered the current state, and has not fallen silent since.
//   disconnected  The stream has failed to open, ended or fallen silent. It is retried until it delivers again.
//   paused        The user has stopped the updates.
//   signedOut     The login has ended, and the browser is on its way to the sign-in page.
(() => {
  "use strict";
  const silenceLimit = 15_000; // the daemon sends an event every 3 seconds, or a little later if its store is slow
  const retryDelay = 2_000;
  const searchDelay = 300;

  const root = document.documentElement;
  const find = (selector) => document.querySelector(selector);
  const button = find("#live"), notice = find("#stale");
  let state, stream, timer;
  let updatedAt = new Date();

  function enter(next) {
    if (next === state) return;
    state = root.dataset.connection = next;
    const since = ["paused", "disconnected"].includes(state) ? " " + updatedAt.toTimeString().slice(0, 8) : "";
    button.lastElementChild.textContent = (button.dataset[state] ?? button.dataset.connecting) + since;
    button.setAttribute("aria-pressed", state !== "paused");
    notice.hidden = state !== "disconnected";
  }

  // There is one timer: for the silence of an open stream, or for the next attempt.
  function after(delay, action) {
    clearTimeout(timer);
    timer = setTimeout(action, delay);
  }

  function close() {
    stream?.abort();
    clearTimeout(timer);
  }

  function fail(status) {
    close();
    if (status === 401) {
      enter("signedOut");
      location.replace(location.pathname + location.search); // a reload could submit a form again
      return;
    }
    const reason = status === 429 ? notice.dataset.refused : notice.dataset.lost;
    if (notice.textContent !== reason) notice.textContent = reason; // a screen reader announces each change
    enter("disconnected");
    after(retryDelay, connect);
  }

  // A hidden tab has no stream, because a browser allows only six connections to an HTTP/1.1 server.
  async function connect() {
    close();
    if (state !== "disconnected") enter("connecting");
    if (document.hidden) return;
    const { signal } = (stream = new AbortController());
    const url = new URL(location);
    url.searchParams.set("live", "1");
    after(silenceLimit, fail);
    const response = await fetch(url, { signal }).catch(() => null);
    if (response?.ok) await receive(response.body, signal).catch(() => {}); // a broken stream is like one that ends
    if (!signal.aborted) fail(response?.status);
  }

  async function receive(body, signal) {
    const reader = body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (let chunk; !(chunk = await reader.read()).done; ) {
      const events = (rest + chunk.value).split("\n\n");
      rest = events.pop();
      for (const event of events) {
        const text = event.split("\n").filter((line) => line.startsWith("data: ")).map((line) => line.slice(6)).join("\n");
        if (text) await htmx.swap({ text, sourceElement: document.body, swap: "innerMorph swapEmpty:false" });
        if (signal.aborted) return;
        updatedAt = new Date();
        enter("live");
        after(silenceLimit, fail);
      }
    }
  }

  button.addEventListener("click", () => {
    if (state === "paused") return void connect();
    close();
    enter("paused");
  });
  document.addEventListener("visibilitychange", () => {
    if (state !== "paused") void connect();
  });

  // A search changes the page's URL, and with it the stream.
  find("[type=search]")?.addEventListener("input", ({ target }) => {
    const url = new URL(location);
    for (const name of ["q", "page", "holders", "queue"]) url.searchParams.delete(name);
    if (target.value) url.searchParams.set("q", target.value);
    history.replaceState(null, "", url);
    close();
    if (state !== "disconnected") enter("connecting");
    after(searchDelay, connect);
  });

  void connect();
})();
