//go:build integration

package kubelock

import (
	"fmt"
	"net/http"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// withWrongClock runs a test for each clock and direction. The test calls setWrong to break or correct that clock.
func withWrongClock(test func(e *env, holder, contender *client, setWrong func(bool))) func(*env) {
	return func(e *env) {
		for _, which := range []string{"holder", "contender", "server"} {
			for _, skew := range []time.Duration{time.Hour, -time.Hour} {
				e.run(fmt.Sprintf("%s%+.0fh", which, skew.Hours()), func(e *env) {
					holder, contender := e.client(), e.client()
					e.must(holder.release(holder.hold("creates the counter", longTTL)))
					offset := &e.serverSkew
					if c := map[string]*client{"holder": holder, "contender": contender}[which]; c != nil {
						offset = &c.skew
					}
					test(e, holder, contender, func(wrong bool) {
						if offset.Store(0); wrong {
							offset.Store(int64(skew))
						}
					})
				})
			}
		}
	}
}

func wrongClockKeepsHolds(e *env, holder, contender *client, setWrong func(bool)) {
	var holds []*driver.Hold
	for i, wrong := range []bool{false, true, false} {
		setWrong(wrong)
		holds = append(holds, holder.hold(fmt.Sprint(i), longTTL))
		e.must(contender.sweep(e.Context()))
		for _, h := range holds {
			e.wantError(contender.try(h.Name), driver.ErrHeld, "")
			e.must(holder.renew(h))
			e.wantError(contender.try(h.Name), driver.ErrHeld, "")
		}
		if warned := len(holder.Info().Warnings)+len(contender.Info().Warnings) > 0; warned != wrong {
			e.Errorf("clock warning = %v, want %v", warned, wrong)
		}
	}
}

func wrongClockKeepsTokenOrder(e *env, holder, contender *client, setWrong func(bool)) {
	var last uint64
	for _, wrong := range []bool{false, true, false} {
		setWrong(wrong)
		for _, c := range []*client{holder, contender} {
			h := c.hold("job", longTTL)
			if h.Token <= last || h.Token > driver.MaxToken {
				e.Fatalf("token %d follows %d", h.Token, last)
			}
			last = h.Token
			e.deleteLease(leaseName("job"))
		}
	}

	// Without the counter, tokens start from the later clock. The server's has a resolution of one second.
	setWrong(true)
	e.deleteLease("")
	<-time.After(2 * time.Second)
	if h := contender.hold("job", longTTL); h.Token <= last {
		e.Errorf("token %d follows %d after all Leases were deleted", h.Token, last)
	}
}

// Single attempts share no observations, so each one is like that of a new process.
func wrongClockFreesExpiredHolds(e *env, holder, contender *client, setWrong func(bool)) {
	holder.hold("swept", shortTTL)
	setWrong(true)
	tried, awaited := holder.hold("tried", shortTTL), holder.hold("awaited", shortTTL)
	granted := contender.wait(newRequest("awaited", 1, longTTL))
	e.eventually("a single attempt to succeed", func() bool { return contender.try("tried") == nil })
	if early := tried.ValidFrom.Add(shortTTL).Sub(driver.Now()); early > 0 {
		e.Errorf("granted %v early", early)
	}
	granted()
	e.wantError(holder.renew(awaited), driver.ErrLost, "")
	e.eventually("the abandoned Lease to be deleted", func() bool {
		e.must(contender.sweep(e.Context()))
		return e.leases()[leaseName("swept")] == nil
	})
}

// With both wall clocks useless, a waiter must time the holder's entry, although other entries keep changing.
func waiterNeedsNoWallClock(e *env) {
	holder, waiter := e.client(), e.client()
	h := holder.hold("job", shortTTL)
	waiter.skew.Store(int64(-time.Hour))
	e.serverSkew.Store(int64(-time.Hour))
	waiter.wait(newRequest("job", 1, shortTTL))()
	if early := h.ValidFrom.Add(shortTTL).Sub(driver.Now()); early > 0 {
		e.Errorf("granted %v early", early)
	}
}

// Each Date header moves the estimate of the server's time, so an entry that seemed expired can turn out not to be yet.
func waiterRechecksAfterFalseExpiry(e *env) {
	holder, waiter := e.client(), e.client()
	holder.hold("job", shortTTL)
	waiter.skew.Store(int64(time.Hour))
	waiter.intercept(func(r *http.Request, next roundTripper) (*http.Response, error) {
		response, err := next(r)
		if err == nil && r.URL.Query().Has("watch") {
			response.Header.Set("Date", time.Now().Add(time.Hour).UTC().Format(http.TimeFormat))
		}
		return response, err
	})
	waiter.wait(newRequest("job", 1, longTTL))()
}

// The holder and the contender share a clock, or each response comes from another API server.
func erraticClockKeepsHolds(e *env) {
	holder, contender := e.client(), e.client()
	h := holder.hold("job", longTTL)
	for _, set := range []func(int64){
		func(skew int64) { holder.skew.Store(skew); contender.skew.Store(skew) },
		e.serverSkew.Store,
	} {
		// The last two renewals leave no trace of the wrong clock.
		for _, skew := range []time.Duration{time.Hour, -time.Hour, time.Minute, -time.Minute, time.Hour, 0, 0} {
			set(int64(skew))
			e.wantError(contender.try("job"), driver.ErrHeld, "")
			e.must(contender.sweep(e.Context()))
			e.must(holder.renew(h))
		}
	}
}
