package console

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/holdfast-go/holdfast/server/internal/monitor"
)

// picture shows who held a lock in the last hour.
func (r *request) timeline(l *monitor.Lock, p *monitor.History) timeline {
	now := r.now.Truncate(10 * time.Second) // so that it seldom changes
	last := lastSlot(now)
	for i := range l.Holders {
		h, to := &l.Holders[i], now
		if h.Since.After(now) {
			to = h.Since
		}
		p.Lane(h.Label, monitor.MaxLanes+2, now).Add(h.Since, to)
	}
	for _, q := range l.Waiters {
		if q.Since.Before(now) {
			p.Waited.Add(q.Since, now)
		}
	}
	v := timeline{Label: plainText(r.describeHolders(l))}
	for i := range 6 {
		at := time.Unix(0, (last-monitor.Slots+1+int64(i)*monitor.Slots/6)*int64(monitor.Slot))
		v.Axis = append(v.Axis, tick{percent(float64(i) / 6), at.In(r.zone).Format("15:04")})
	}
	v.Axis = append(v.Axis, tick{"100", r.translate("now")})
	holder := newLabelView(l.Holder()).Text
	order := map[string]int{holder: -1}
	order[""] = 1 // all others
	slices.SortFunc(p.Lanes, func(a, b monitor.Track) int {
		return cmp.Or(order[escapeInvisible(a.Label)]-order[escapeInvisible(b.Label)], int(b.Total(last)-a.Total(last)))
	})
	for i := range p.Lanes {
		t, late := &p.Lanes[i], int64(math.MaxInt64)
		holds := escapeInvisible(t.Label) == holder && holder != ""
		if l.Late && holds {
			late = l.HeldSince(now).UnixNano() / int64(monitor.Slot)
		}
		a := r.lane(t, now, late, -1)
		if a.Lost = lostAt(p, t.Label, last); holds && a.longest <= r.now.Sub(l.HeldSince(now)) {
			held := r.since(l.HeldSince(now))
			a.Now = &held
		}
		a.Label = cmp.Or(a.Label, r.translate("others"))
		v.Lanes = append(v.Lanes, a)
	}
	p.Waited.Label = r.translate("Waiting")
	v.Lanes = append(v.Lanes, r.lane(&p.Waited, now, math.MaxInt64, l.Waiting))
	return v
}

// lastSlot is the one that now ends.
func lastSlot(now time.Time) int64 { return (now.UnixNano() - 1) / int64(monitor.Slot) }

// percent writes a share of 1 as a percentage.
func percent(share float64) string {
	return strconv.FormatFloat(math.Round(share*1e4)/100, 'f', -1, 64)
}

// lane draws a track; what is held since the slot late is held for too long. Where more than one wait, the most are
// as high as the lane.
func (r *request) lane(t *monitor.Track, now time.Time, late int64, wait int) lane {
	last, full, waiting := lastSlot(now), 0, wait >= 0
	v, most := lane{Label: escapeInvisible(t.Label), Waiting: waiting, Late: late <= last, Total: r.duration(t.Total(last))}, float32(0)
	for s := last - monitor.Slots + 1; s <= last+1; s++ { // it may have ended since now
		share, longest := t.At(s)
		if v.longest = max(v.longest, longest); waiting {
			most = max(most, share)
		}
	}
	if v.Longest = r.duration(v.longest); waiting {
		v.Longest = strconv.Itoa(max(wait, int(math.Round(float64(most)))))
	}
	for i := range int64(monitor.Slots) {
		share, _ := t.At(last - monitor.Slots + 1 + i)
		if i == monitor.Slots-1 { // it is not over
			share *= float32(monitor.Slot) / float32(now.UnixNano()-last*int64(monitor.Slot))
		}
		height, width, isLate := min(max(float64(share/max(most, 1)), 0.04), 1), 0.85/monitor.Slots, last-monitor.Slots+1+i >= late
		if height > 0.999 { // one block with the full ones before
			height = 1
			if full++; full > 1 && isLate == v.Bars[len(v.Bars)-1].Late {
				v.Bars[len(v.Bars)-1].Width = percent(float64(full) / monitor.Slots)
				continue
			}
			full, width = 1, 1.0/monitor.Slots
		} else if full = 0; share == 0 {
			continue
		}
		v.Bars = append(v.Bars, bar{
			percent(float64(i) / monitor.Slots), percent(1 - height), percent(width), percent(height), isLate,
		})
	}
	return v
}

// lostAt tells where somebody lost the lock last.
func lostAt(p *monitor.History, label string, last int64) string {
	for _, n := range slices.Backward(p.Notes) {
		if s := n.At.UnixNano() / int64(monitor.Slot); n.Kind == "lost" && newLabelView(n.Who).Text == escapeInvisible(label) && s > last-monitor.Slots {
			return percent(min(float64(s-last+monitor.Slots)/monitor.Slots, 1))
		}
	}
	return ""
}
