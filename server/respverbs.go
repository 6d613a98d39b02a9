package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast"
)

// maxRows bounds the reply to LOCKS, which is one piece.
const maxRows = 10_000

// usages are the commands, with how many words they have at least and at most.
var usages = map[string]struct {
	least, most int
	text        string
}{
	"LOCK":   {2, 7, "LOCK name [WAIT ms] [SHARED] [LABEL text]"},
	"UNLOCK": {2, 2, "UNLOCK name"},
	"CHECK":  {2, 2, "CHECK name"},
	"LOCKS":  {1, 2, "LOCKS [prefix]"},
	"PING":   {1, 2, "PING [text]"},
	"CLIENT": {2, maxWords, "CLIENT SETNAME name"},
	"AUTH":   {2, 3, "AUTH [user] secret"},
	"HELLO":  {1, 7, "HELLO [2|3 [AUTH user secret] [SETNAME name]]"},
	"QUIT":   {1, maxWords, "QUIT"},
}

// respError is an error as clients of Redis expect it: a word in capitals, and a text. Some of them hide those that
// begin with ERR, so that is left to unknown commands.
func respError(err error) error {
	for _, e := range []struct {
		err  error
		word string
	}{
		{holdfast.ErrLost, "LOST"},
		{holdfast.ErrReleased, "LOST"},
		{holdfast.ErrUnavailable, "UNAVAILABLE"},
		{holdfast.ErrClosed, "UNAVAILABLE"},
		{errForbidden, "NOPERM"},
		{errTooMany, "TOOMANY"},
	} {
		if errors.Is(err, e.err) {
			return fmt.Errorf("%s %w", e.word, err)
		}
	}
	return fmt.Errorf("INVALID %w", err)
}

// run gives the reply to a request.
func (c *respConn) run(ctx context.Context, words []string) any {
	verb, args := strings.ToUpper(words[0]), words[1:]
	usage, known := usages[verb]
	switch {
	case !known:
		return fmt.Errorf("ERR unknown command '%.64s'", words[0])
	case len(words) < usage.least || len(words) > usage.most:
		return fmt.Errorf("INVALID arguments: %s", usage.text)
	case verb == "QUIT":
		return status("OK")
	case verb == "AUTH":
		return c.auth(args[len(args)-1])
	case verb == "HELLO":
		return c.hello(args)
	case c.who == nil:
		return errors.New("NOAUTH Authentication required")
	}
	switch verb {
	case "LOCK":
		return c.lock(ctx, args[0], args[1:])
	case "UNLOCK", "CHECK":
		return c.own(verb, args[0])
	case "LOCKS":
		return c.locks(ctx, append(args, "")[0])
	case "CLIENT":
		return c.client(args)
	}
	if len(args) == 1 {
		return args[0]
	}
	return status("PONG")
}

func (c *respConn) lock(ctx context.Context, name string, args []string) any {
	wait, label := 0, ""
	var options []holdfast.AcquireOption
	for len(args) > 0 {
		var err error
		switch word := strings.ToUpper(args[0]); {
		case word == "SHARED":
			options = append(options, holdfast.Shared())
			args = args[1:]
			continue
		case word == "WAIT" && len(args) > 1:
			wait, err = strconv.Atoi(args[1])
		case word == "LABEL" && len(args) > 1:
			label = args[1]
		default:
			err = errors.New("")
		}
		if err != nil || wait < 0 || wait > 3_600_000 {
			return fmt.Errorf("INVALID arguments: %s", usages["LOCK"].text)
		}
		args = args[2:]
	}
	if l := c.leases[name]; l != nil && l.Context().Err() == nil {
		return fmt.Errorf("INVALID this connection has %q already", name)
	}
	label = cmp.Or(label, c.name, strings.TrimRight(c.who.Name+"@"+c.RemoteAddr().String(), "@"))
	options = append(options, holdfast.Label(label), holdfast.Wait(time.Duration(wait)*time.Millisecond))
	if wait > 0 {
		watched, stop := c.watch(ctx)
		defer stop()
		ctx = watched
	}
	l, err := c.server.acquire(ctx, c.who, name, options...)
	switch {
	case errors.Is(err, holdfast.ErrHeld):
		return nil
	case err != nil:
		return respError(err)
	}
	c.leases[name] = l
	return token(l)
}

// token is never false in the languages where "0" is.
func token(l *holdfast.Lease) any {
	if l.Token() == 0 {
		return status("OK")
	}
	return strconv.FormatUint(l.Token(), 10)
}

// own does what needs a lock of this connection.
func (c *respConn) own(verb, name string) any {
	if err := c.server.allow(c.who, use, name); err != nil {
		return respError(err)
	}
	l := c.leases[name]
	if l == nil || verb == "CHECK" && !l.Valid() {
		return fmt.Errorf("LOST this connection does not hold %q", name)
	}
	if verb == "CHECK" {
		return token(l)
	}
	delete(c.leases, name)
	if err := l.Release(); errors.Is(err, holdfast.ErrLost) { // else it is released, though perhaps later
		return respError(err)
	}
	return status("OK")
}

// locks gives name, label, token and age in seconds of each holder.
func (c *respConn) locks(ctx context.Context, prefix string) any {
	ctx, stop := c.watch(ctx)
	defer stop()
	rows := []any{}
	for r, err := range c.server.list(ctx, c.who, prefix) {
		if err != nil {
			return respError(err)
		}
		for _, p := range r.Holders {
			rows = append(rows, []any{r.Name, p.Label, strconv.FormatUint(p.Token, 10), int(p.Age.Seconds())})
		}
		if len(rows) > maxRows {
			return fmt.Errorf("TOOMANY more than %d locks: give a longer prefix", maxRows)
		}
	}
	return rows
}

// client takes the name of a connection, and what client libraries tell of themselves.
func (c *respConn) client(args []string) any {
	switch what := strings.ToUpper(args[0]); {
	case what == "SETNAME" && len(args) == 2:
		c.name = args[1]
	case what != "SETINFO":
		return fmt.Errorf("ERR unknown subcommand '%.64s'", args[0])
	}
	return status("OK")
}

func (c *respConn) auth(secret string) any {
	who, err := c.server.identify(secret, c.LocalAddr())
	if err != nil {
		return errors.New("WRONGPASS " + err.Error())
	}
	c.who = who
	return status("OK")
}

func (c *respConn) hello(args []string) any {
	proto, name := c.proto, c.name
	if len(args) > 0 {
		proto, _ = strconv.Atoi(args[0])
		args = args[1:]
	}
	if proto != 2 && proto != 3 {
		return errors.New("NOPROTO unsupported protocol version")
	}
	for len(args) > 0 {
		switch what := strings.ToUpper(args[0]); {
		case what == "AUTH" && len(args) > 2:
			if err, failed := c.auth(args[2]).(error); failed {
				return err
			}
			args = args[3:]
		case what == "SETNAME" && len(args) > 1:
			name = args[1]
			args = args[2:]
		default:
			return fmt.Errorf("INVALID arguments: %s", usages["HELLO"].text)
		}
	}
	if c.who == nil {
		return errors.New("NOAUTH HELLO must be called with AUTH here")
	}
	c.proto, c.name = proto, name
	return pairs{
		"server", "holdfast", "version", "7.0.0", "proto", proto, "id", 1, "mode", "standalone", "role", "master",
		"modules",
		[]any{},
	}
}
