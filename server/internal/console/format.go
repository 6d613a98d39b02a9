package console

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"
)

// number formats n with thousands separators.
func (l *locale) number(n int) string {
	s := strconv.Itoa(n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// duration formats d with at most two units, such as 0.8s, 38s, 14m, 5m 03s or 6d 04h.
func (l *locale) duration(d time.Duration) string {
	d = max(d, 0)
	units := [...]string{"s", "m", "h", "d"}
	if l.lang == "zh" {
		units = [...]string{"秒", "分", "小时", "天"}
	}
	twoUnits := func(big time.Duration, i int, small time.Duration) string {
		space := " "
		if l.lang == "zh" {
			space = ""
		}
		if d%big < small {
			return fmt.Sprintf("%d%s", d/big, units[i])
		}
		return fmt.Sprintf("%d%s%s%02d%s", d/big, units[i], space, d%big/small, units[i-1])
	}
	switch {
	case d < 10*time.Second:
		return fmt.Sprintf("%.1f%s", float64(d/(100*time.Millisecond))/10, units[0])
	case d < time.Minute:
		return fmt.Sprintf("%d%s", d/time.Second, units[0])
	case d < time.Hour:
		return twoUnits(time.Minute, 1, time.Second)
	case d < 24*time.Hour:
		return twoUnits(time.Hour, 2, time.Minute)
	}
	return twoUnits(24*time.Hour, 3, time.Hour)
}

// since and until return durations that the browser counts up from t and down to t.
func (l *locale) since(t time.Time) timeView { return l.ticking(t, "up", l.latest().Sub(t)) }
func (l *locale) until(t time.Time) timeView { return l.ticking(t, "down", t.Sub(l.latest())) }

func (l *locale) latest() time.Time { return cmp.Or(l.asOf, l.now) }

func (l *locale) ticking(t time.Time, ticks string, d time.Duration) timeView {
	m := l.clock(t)
	m.Text = l.duration(d)
	if !l.asOf.IsZero() {
		return m
	}
	m.Ticks = ticks
	if l.stream {
		m.Text = ""
	}
	return m
}

// clock formats the time of day to the second or, if t is not today, as dateTime does.
func (l *locale) clock(t time.Time) timeView {
	t = t.In(l.zone)
	m := timeView{At: t.UTC().Format("2006-01-02T15:04:05.000Z"), Title: t.Format("2006-01-02 15:04:05 -07:00")}
	m.Text = t.Format(time.TimeOnly)
	if !l.isToday(t) {
		m.Text = l.dateTime(t)
	}
	return m
}

// dateTime formats t to the minute. It includes the date if t is not today, and the year if that differs too.
func (l *locale) dateTime(t time.Time) string {
	t = t.In(l.zone)
	switch {
	case l.isToday(t):
		return t.Format("15:04")
	case t.Year() == l.now.In(l.zone).Year():
		return t.Format(l.translate("2 Jan, 15:04"))
	}
	return t.Format(l.translate("2 Jan 2006, 15:04"))
}

func (l *locale) isToday(t time.Time) bool {
	return t.In(l.zone).Format(time.DateOnly) == l.now.In(l.zone).Format(time.DateOnly)
}

// escapeInvisible escapes unprintable characters, such as bidirectional overrides, that could disguise a name. It
// keeps the zero-width joiner, which emoji need, and the ideographic space, which is visibly wide.
func escapeInvisible(text string) string {
	var b strings.Builder
	for _, c := range text {
		if c == unicode.ReplacementChar || !unicode.IsPrint(c) && c != '\u200d' && c != '\u3000' {
			fmt.Fprintf(&b, "\\u%04x", c)
		} else {
			b.WriteRune(c)
		}
	}
	return b.String()
}
