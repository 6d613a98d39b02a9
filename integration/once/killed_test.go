package once_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/sqlrow"
)

// deliver gives one of the messages that are due now, again and again, as queues do that do not know whether a consumer
// has handled it. Each process gets newer ones than those before it, and some of theirs.
func deliver(handle func(message int) error) error {
	first, err := strconv.Atoi(os.Getenv("HOLDFAST_TEST_FIRST"))
	for n := 0; err == nil; n++ {
		if n == 1 {
			fmt.Println("ready") // to be killed
		}
		err = handle(first + rand.N(2*step))
	}
	return err
}

const step = 10

// consume adds to an account what a message says, exactly once.
func consume(ctx context.Context, p *place) error {
	return deliver(func(message int) error { return p.book(ctx, message) })
}

func (p *place) book(ctx context.Context, message int) error {
	return sqlrow.Tx(ctx, p.db, nil, func(tx *sql.Tx) error {
		_, err := once.Tx(ctx, p.Runner, tx, fmt.Sprint("message/", message), func(ctx context.Context) (int, error) {
			_, err := tx.ExecContext(ctx, p.sql("INSERT INTO bookings (message) VALUES (?)"), message)
			return message, err
		})
		return err
	})
}

// consumeNaively notes which messages it has handled, but is killed right before.
func consumeNaively(ctx context.Context, p *place) error {
	var handled int
	err := p.db.QueryRowContext(ctx, "SELECT COUNT(*) FROM handled WHERE message = 1").Scan(&handled)
	if err != nil || handled > 0 {
		return err
	}
	if _, err = p.db.ExecContext(ctx, "INSERT INTO bookings (message) VALUES (1)"); err != nil {
		return err
	}
	fmt.Println("ready") // to be killed
	<-time.After(time.Hour)
	_, err = p.db.ExecContext(ctx, "INSERT INTO handled (message) VALUES (1)")
	return err
}

// killAll starts processes, as many at once as together says, and kills each with -9 at a random moment.
func killAll(t *testing.T, role string, p *place, kills, together int, env ...string) {
	var all sync.WaitGroup
	for i := range together {
		all.Go(func() {
			for n := i; n < kills; n += together {
				c := spawn(t, role, p, append(env, "HOLDFAST_TEST_FIRST="+strconv.Itoa(step*n))...)
				<-time.After(rand.N(20 * time.Millisecond))
				c.kill()
				if c.out.Scan() {
					t.Errorf("process %d said %q", n, c.out.Text())
				}
			}
		})
	}
	all.Wait()
}

const kills = 100 // in each place

// A message is delivered often to consumers that are killed. Each is booked exactly once.
func TestConsumerKilled(t *testing.T) {
	each(t, true, func(t *testing.T, p *place) {
		t.Parallel()
		p.execute(t, "CREATE TABLE bookings (message INT)", "CREATE TABLE handled (message INT)")
		killAll(t, "consume", p, kills, 2)
		messages := step * (kills + 1)
		before := p.count(t, "SELECT COUNT(*) FROM bookings")
		for message := range messages {
			if err := p.book(t.Context(), message); err != nil {
				t.Fatal(err)
			}
		}
		all := p.count(t, "SELECT COUNT(*) FROM bookings")
		different := p.count(t, "SELECT COUNT(DISTINCT message) FROM bookings")
		t.Logf("%d messages, %d booked by consumers that were killed", messages, before)
		if all != messages || different != messages || before == 0 {
			t.Errorf("%d bookings of %d messages, want %d", all, different, messages)
		}

		p.execute(t, "DELETE FROM bookings")
		killAll(t, "consumeNaively", p, 2, 1)
		if n := p.count(t, "SELECT COUNT(*) FROM bookings"); n != 2 {
			t.Errorf("the naive consumer booked the message %d times", n)
		}
	})
}

// work runs jobs by once.Do. Each has a file that the system locks, also against a process that was killed.
func work(ctx context.Context, p *place) error {
	return deliver(func(job int) error {
		err := p.work(ctx, os.Getenv("HOLDFAST_TEST_DIR"), job, holdfast.Wait(0))
		if errors.Is(err, holdfast.ErrHeld) {
			return nil // another works on it, or was killed
		}
		return err
	})
}

func (p *place) work(ctx context.Context, dir string, job int, opts ...holdfast.AcquireOption) error {
	_, err := once.Do(ctx, p.Runner, fmt.Sprint("job/", job), func(context.Context) (int, error) {
		f, err := os.OpenFile(filepath.Join(dir, strconv.Itoa(job)), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
		if err != nil {
			return 0, err
		}
		defer f.Close()
		if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
			fmt.Println("TWO at the same time:", job, err)
			return 0, err
		}
		_, err = f.WriteString("begin\n")
		<-time.After(rand.N(2 * time.Millisecond))
		return job, err
	}, opts...)
	return err
}

// Processes that run jobs are killed. No job ever runs twice at the same time, and each is done in the end.
func TestWorkerKilled(t *testing.T) {
	each(t, false, func(t *testing.T, p *place) {
		t.Parallel()
		dir := t.TempDir()
		killAll(t, "work", p, kills*2/3, 2, "HOLDFAST_TEST_DIR="+dir)
		var all sync.WaitGroup
		jobs := step * (kills*2/3 + 1)
		for first := range 10 {
			all.Go(func() {
				for job := first; job < jobs; job += 10 {
					if err := p.work(t.Context(), dir, job); err != nil {
						t.Error(err)
					}
				}
			})
		}
		all.Wait()
		files, _ := filepath.Glob(filepath.Join(dir, "*"))
		interrupted := 0
		for _, file := range files {
			if text, _ := os.ReadFile(file); len(text) > len("begin\n") {
				interrupted++
			}
		}
		t.Logf("%d jobs, %d of which were interrupted and ran again", len(files), interrupted)
		if len(files) != jobs || interrupted == 0 {
			t.Errorf("want %d jobs", jobs)
		}
	})
}
