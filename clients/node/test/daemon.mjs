import { spawn } from "node:child_process";

// The developer's own settings must not reach the clients under test.
for (const name of ["HOLDFAST_STORE", "HOLDFAST_PREFIX", "HOLDFAST_ACCESS_TOKEN"]) delete process.env[name];

const NOT_INSTALLED =
  "holdfastd is not on the PATH: run 'go install ./cmd/...' at the top of the repository and add " +
  "~/go/bin to the PATH, or set HOLDFAST_TEST_URL to the URL of a running daemon";

/** Starts a daemon that lasts until this process exits, and resolves to its URL. */
function startDaemon() {
  const daemon = spawn("holdfastd", ["--store", "memory://", "--listen", "127.0.0.1:0", "--allow-anonymous"], {
    stdio: ["ignore", "ignore", "pipe"],
  });
  process.on("exit", () => daemon.kill("SIGKILL"));
  return new Promise((resolve, reject) => {
    let log = "";
    daemon.on("error", (error) => reject(error.code === "ENOENT" ? new Error(NOT_INSTALLED) : error));
    daemon.on("close", () => reject(new Error(`holdfastd did not start:\n${log}`)));
    daemon.stderr.on("data", (text) => {
      log += text;
      // The daemon logs the port that it was given once it is ready.
      const match = /url=(http:\S+)\n/.exec(log);
      if (match) {
        // From now on, the daemon must not keep this process alive.
        daemon.unref();
        daemon.stderr.unref();
        resolve(match[1]);
      }
    });
  });
}

/** The URL of the daemon that the tests use. */
export const url = process.env.HOLDFAST_TEST_URL || (await startDaemon());

const store = await (await fetch(`${url}/v1/store`)).json();

/** The options of a test that calls `once`, whose results memory:// cannot store. */
export const needsResults = {
  skip:
    store.name === "memory" &&
    "needs a daemon that stores results, such as 'holdfastd --data DIR', in HOLDFAST_TEST_URL",
};
