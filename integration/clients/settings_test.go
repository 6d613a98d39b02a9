//go:build integration

package clients_test

import (
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/jobs"
)

// cli runs holdfast with additional environment variables, checks its exit code, and returns its standard output.
func (s *scenario) cli(env []string, wantCode int, args ...string) []byte {
	s.Helper()
	cmd := exec.CommandContext(s.Context(), filepath.Join(buildDir, "holdfast"), args...)
	cmd.Env, cmd.Stderr = slices.Concat(os.Environ(), env), s.Output()
	output, err := cmd.Output()
	if cmd.ProcessState.ExitCode() != wantCode {
		s.Fatalf("holdfast %s: %v, want exit code %d", args[0], err, wantCode)
	}
	return output
}

// secureURL returns the URL of the daemon that requires an access token. userInfo is empty, or ends with "@".
func secureURL(userInfo string) string {
	return "holdfasts://" + userInfo + servers.secure.Addr() + "?ca=" + servers.ca.File("ca.crt")
}

// The CLI and the client get their settings only from the environment, and reach the store through a shared daemon.
func sameSettingsSameLocks(s *scenario) {
	env := []string{
		"HOLDFAST_STORE=" + secureURL(""), "HOLDFAST_PREFIX=" + tokenPrefix, "HOLDFAST_ACCESS_TOKEN=" + accessToken,
	}
	s.shareLocks(startDriver(s.T, s.lang, patient, env...), env)
}

// The helper inherits the variables, and must not apply the prefix again. The access token is not for Redis.
func sameSettingsSameLocksWithStoreURL(s *scenario) {
	env := []string{
		"HOLDFAST_STORE=" + sharedStoreURL(), "HOLDFAST_PREFIX=" + tokenPrefix, "HOLDFAST_ACCESS_TOKEN=" + accessToken,
	}
	d := s.startApp(sharedStoreURL(), env...).driver
	d.call(success, "inspect", named(s.name)) // a single attempt must not be spent on the helper's start
	s.shareLocks(d, env)

	d.call(success, "open", patient, fields{"prefix": ""})
	s.equal("token", d.call(success, "acquire", s.lock).Token, s.holder().Token)
}

// shareLocks passes one lock around between a client, the CLI with env, and Go, all of which have tokenPrefix. Whoever
// has the lock must exclude the other two.
func (s *scenario) shareLocks(d *driver, env []string) {
	s.Helper()
	goClient := s.goClient()
	excludesClient := func() { d.call("held", "acquire", s.lock, noWait) }
	excludesCLI := func() { s.cli(env, 75, "run", "--wait", "0", s.name, "--", "true") }
	excludesGo := func() {
		if _, err := goClient.TryAcquire(s.Context(), s.name); !errors.Is(err, holdfast.ErrHeld) {
			s.Fatalf("Go's TryAcquire: %v, want ErrHeld", err)
		}
	}
	var lock struct {
		Name, Handle string
		Token        uint64 `json:",string"`
	}
	must(s.T, json.Unmarshal(s.cli(env, 0, "acquire", "--json", "--ttl", longTTL.String(), s.name), &lock))
	token := s.prefixed().holder().Token
	excludesClient()
	excludesGo()

	throughClient := func() {
		s.equal("the client's token", d.call(success, "adopt", fields{"handle": lock.Handle}).Token, token)
		lock.Handle = d.call(success, "detach").Handle
	}
	throughCLI := func() {
		must(s.T, json.Unmarshal(s.cli(env, 0, "renew", "--json", lock.Handle), &lock))
		s.equal("the CLI's name", lock.Name, s.name)
		s.equal("the CLI's token", lock.Token, token)
	}
	throughGo := func() {
		lease, err := goClient.Adopt(s.Context(), lock.Handle)
		must(s.T, err)
		s.equal("Go's name", lease.Name(), s.name)
		s.equal("Go's token", lease.Token(), token)
		lock.Handle, err = lease.Detach(s.Context())
		must(s.T, err)
	}
	// This order has each of the six pairs of a giver and a taker, beginning with the CLI.
	for _, pass := range []func(){throughClient, throughGo, throughCLI, throughGo, throughClient, throughCLI} {
		pass()
	}
	s.cli(env, 0, "release", lock.Handle)

	d.call(success, "acquire", s.lock)
	excludesCLI()
	excludesGo()
	d.call(success, "release")

	lease, err := goClient.Acquire(s.Context(), s.name)
	must(s.T, err)
	excludesCLI()
	excludesClient()
	must(s.T, lease.Release())
}

func explicitSettingsWin(s *scenario) {
	d := startDriver(s.T, s.lang, fields{"urls": servers.first.url(), "prefix": "", "access_token": ""},
		"HOLDFAST_STORE="+unreachableURL, "HOLDFAST_PREFIX=bank/", "HOLDFAST_ACCESS_TOKEN=wrong",
		"SECRET="+accessToken)
	s.equal("token", d.call(success, "acquire", s.lock).Token, s.holder().Token)
	d.call(success, "release")

	secretFile := filepath.Join(s.TempDir(), "secret")
	must(s.T, os.WriteFile(secretFile, []byte(accessToken), 0o600))
	for _, options := range []fields{
		{"urls": secureURL(""), "access_token": accessToken},
		{"urls": secureURL(":" + accessToken + "@")},
		{"urls": secureURL(":" + accessToken + "@"), "access_token": ""},
		{"urls": secureURL("") + "&password_file=" + secretFile},
		{"urls": secureURL("") + "&password_env=SECRET"},
	} {
		d.call(success, "open", options, patient, fields{"prefix": tokenPrefix})
		s.equal("token", d.call(success, "acquire", s.lock).Token, s.prefixed().holder().Token)
		d.call(success, "release")
	}

	// Each variable applies by itself, even beside an explicit address.
	d.call(success, "open", patient, fields{"urls": secureURL(""), "prefix": tokenPrefix})
	s.equal("status", d.call("rejected", "acquire", s.lock).Status, http.StatusUnauthorized)
	d.call(success, "open", patient, fields{"urls": servers.first.url(), "access_token": ""})
	token := d.call(success, "acquire", s.lock).Token
	s.equal("token", token, servers.second.inspect(s.T, "bank/"+s.name).Holders[0].Token)
}

// A client must not ignore the variable and lock somewhere else.
func storeInEnvironment(s *scenario) {
	d := startDriver(s.T, s.lang, nil, "HOLDFAST_STORE="+servers.first.url())
	s.equal("token", d.call(success, "acquire", s.lock, noWait).Token, s.holder().Token)
}

// PHP needs a daemon.
func storeURLIsRefused(s *scenario) {
	d := startDriver(s.T, s.lang, fields{"fake": true}, "HOLDFAST_STORE=redis://:"+accessToken+"@127.0.0.1")
	for _, options := range []fields{nil, {"urls": "host=db password=" + accessToken}} {
		s.expectRemedy(d.call("invalid", "open", options), "deployment.md#sidecars")
	}
}

func noAddress(s *scenario) {
	d := startDriver(s.T, s.lang, fields{"fake": true})
	refusal := s.refusedSetting(d, nil)
	for _, r := range []reply{refusal, d.call("invalid", "open", fields{"urls": ""})} {
		s.expectRemedy(r, "HOLDFAST_STORE")
		s.expectRemedy(r, "HOLDFAST_PREFIX")
	}
	if s.lang == java {
		s.expectRemedy(refusal, "holdfast.urls") // for Spring, whose starter leaves the default to the client
	}
}

// refusedSetting creates a client and returns its refusal. PHP checks its settings at once, and a helper at each call.
func (s *scenario) refusedSetting(d *driver, options fields) reply {
	s.Helper()
	if s.lang == php {
		return d.call("invalid", "open", options)
	}
	d.call(success, "open", options)
	return d.call("rejected", "acquire", s.lock)
}

func damagedSettings(s *scenario) {
	url := servers.first.url()
	for _, prefix := range []string{`"shop/"`, "shop/ ", "shop/\r", "shop/ # production", "shop/$stage/", `my\ shop/`} {
		d := startDriver(s.T, s.lang, fields{"fake": true, "prefix": ""}, "HOLDFAST_PREFIX="+prefix)
		s.expectRemedy(s.refusedSetting(d, fields{"urls": url}), "HOLDFAST_PREFIX")
	}
	d := startDriver(s.T, s.lang, fields{"fake": true}, `HOLDFAST_STORE="`+secureURL(":"+accessToken+"@")+`"`)
	s.expectRemedy(s.refusedSetting(d, nil), "HOLDFAST_STORE")

	// What was stored under such a prefix stays within reach.
	d.call(success, "open", patient, fields{"urls": url, "prefix": `"shop/"`})
	token := d.call(success, "acquire", s.lock).Token
	s.equal("token", token, servers.second.inspect(s.T, `"shop/"`+s.name).Holders[0].Token)
}

func settingsWithWindowsLineEndings(s *scenario) {
	secretFile := filepath.Join(s.TempDir(), "secret")
	must(s.T, os.WriteFile(secretFile, []byte("\ufeff"+accessToken+"\r\n"), 0o600))
	d := startDriver(s.T, s.lang, fields{"fake": true},
		"HOLDFAST_STORE="+secureURL("")+" \r", "HOLDFAST_ACCESS_TOKEN="+accessToken+"\r", "SECRET="+accessToken+"\r\n")
	for _, options := range []fields{
		nil, {"urls": secureURL("") + "&password_file=" + secretFile}, {"urls": secureURL("") + "&password_env=SECRET"},
	} {
		d.call(success, "open", options, patient, fields{"prefix": tokenPrefix})
		s.equal("token", d.call(success, "acquire", s.lock).Token, s.prefixed().holder().Token)
		d.call(success, "release")
	}
}

func unknownLocalZone(s *scenario) {
	d := startDriver(s.T, s.lang, fields{"urls": servers.first.url()}, `TZ="Asia/Tokyo"`)
	s.expectRemedy(d.call("rejected", "run_job", s.lock, fields{"once_per": "day"}), "invalid TZ")
	d.call(success, "run_job", s.lock, daily)
}

// The chosen zone has another date than UTC, and its midnight is at least an hour away.
func localZoneWithoutDatabase(s *scenario) {
	name := "Etc/GMT-14"
	if time.Now().UTC().Hour() < 11 {
		name = "Etc/GMT+12"
	}
	d := startDriver(s.T, s.lang, fields{"urls": servers.first.url()}, "TZ="+name, "TZDIR=/missing")
	d.call(success, "run_job", s.lock, fields{"once_per": "day"})

	zone, err := time.LoadLocation(name)
	must(s.T, err)
	key, err := jobs.Schedule{OncePer: jobs.Day, Zone: zone}.Key(s.name)
	must(s.T, err)
	s.cli([]string{"HOLDFAST_STORE=holdfast://" + servers.first.Addr()}, 0, "once", "--show", key)
}

func keyWithoutItsID(s *scenario, d *driver) {
	s.expectRemedy(d.call("rejected", "once", s.key, fields{"key": s.name + "/undefined"}), "ID is probably missing")
}

func tooManyLocks(s *scenario) {
	names := []string{s.name}
	for i := range holdfast.MaxSetSize {
		names = append(names, s.name+"/"+strconv.Itoa(i))
	}
	want := "rejected"
	if s.lang == php {
		want = "invalid"
	}
	set := fields{"names": names, "ttl_ms": s.lock["ttl_ms"]}
	s.expectRemedy(s.connect().call(want, "acquire", set), "the limit is 1000")
	s.expectContenders(0, 0)
}
