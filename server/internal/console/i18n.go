package console

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/holdfast-go/holdfast/server/internal/monitor"
)

// reader is who reads a page, and when.
type locale struct {
	lang   string
	zone   *time.Location
	now    time.Time
	stream bool // ages have no text
}

// chinese has the texts of the console by their English ones, which stand in the code and the templates.
var chinese = func() map[string]string {
	list := map[string]string{}
	text, _ := files.ReadFile("zh.txt")
	for line := range strings.Lines(string(text)) {
		english, chinese, _ := strings.Cut(strings.TrimSpace(line), " | ")
		list[english] = chinese
	}
	return list
}()

// t gives a text in the reader's language.
func (r *locale) translate(english string) string {
	if text, ok := chinese[english]; ok && r.lang == "zh" {
		return text
	}
	return english
}

// f is t for a format. The Chinese one may use the arguments in another order.
func (r *locale) sprintf(english string, args ...any) string {
	return fmt.Sprintf(r.translate(english), args...)
}

// n is f for a number and more arguments, with an English text for 1, which has only the others.
func (r *locale) plural(n int, one, more string, args ...any) string {
	if n == 1 && r.lang != "zh" {
		return fmt.Sprintf(one, args...)
	}
	return r.sprintf(more, append([]any{r.number(n)}, args...)...)
}

// number writes 18204 as 18,204.
func (r *locale) number(n int) string {
	s := strconv.Itoa(n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

var markupPattern = regexp.MustCompile("\\*\\*|!!|`|%(?:\\[(\\d)\\])?s")

// say makes a sentence: **strong**, !!wrong!!, `code`, and %s or %[1]s for a string, a moment or a sentence.
func (r *locale) markup(english string, args ...any) (list []span) {
	var style span
	add := func(p span) {
		if p.Text != "" || p.Time != nil {
			p.Strong, p.Warn, p.Code = p.Strong || style.Strong, p.Warn || style.Warn, p.Code || style.Code
			list = append(list, p)
		}
	}
	text, begin, next := r.translate(english), 0, 0
	for _, m := range markupPattern.FindAllStringSubmatchIndex(text, -1) {
		add(span{Text: text[begin:m[0]]})
		begin = m[1]
		switch text[m[0]:m[1]] {
		case "**":
			style.Strong = !style.Strong
		case "!!":
			style.Strong, style.Warn = !style.Strong, !style.Warn
		case "`":
			style.Code = !style.Code
		default:
			if m[2] >= 0 {
				next = int(text[m[2]] - '1')
			}
			switch a := args[next].(type) {
			case timeView:
				add(span{Time: &a})
			case []span:
				for _, p := range a {
					add(p)
				}
			default:
				add(span{Text: fmt.Sprint(a)})
			}
			next++
		}
	}
	add(span{Text: text[begin:]})
	return list
}

// plain is a sentence without styles, for labels of pictures.
func plainText(list []span) string {
	var b strings.Builder
	for _, p := range list {
		if b.WriteString(p.Text); p.Time != nil {
			b.WriteString(p.Time.Text)
		}
	}
	return b.String()
}

// took writes a duration with two units at most: 0.8s, 38s, 14m, 5m 03s, 12h 36m, 6d 04h.
func (r *locale) duration(d time.Duration) string {
	units := [...]string{"s", "m", "h", "d"}
	if r.lang == "zh" {
		units = [...]string{"秒", "分", "小时", "天"}
	}
	two := func(big time.Duration, i int, small time.Duration) string {
		space := " "
		if r.lang == "zh" {
			space = ""
		}
		if d%big < small {
			return fmt.Sprintf("%d%s", d/big, units[i])
		}
		return fmt.Sprintf("%d%s%s%02d%s", d/big, units[i], space, d%big/small, units[i-1])
	}
	switch d = max(d, 0); {
	case d < 10*time.Second:
		return fmt.Sprintf("%.1f%s", float64(d/(100*time.Millisecond))/10, units[0])
	case d < time.Minute:
		return fmt.Sprintf("%d%s", d/time.Second, units[0])
	case d < time.Hour:
		return two(time.Minute, 1, time.Second)
	case d < 24*time.Hour:
		return two(time.Hour, 2, time.Minute)
	}
	return two(24*time.Hour, 3, time.Hour)
}

// since is the age of t, which grows, and until the time left to it.
func (r *locale) since(t time.Time) timeView { return r.ticking(t, "up", r.now.Sub(t)) }
func (r *locale) until(t time.Time) timeView { return r.ticking(t, "down", t.Sub(r.now)) }

func (r *locale) ticking(t time.Time, ticks string, d time.Duration) timeView {
	m := r.clock(t)
	if m.Text, m.Ticks = r.duration(d), ticks; r.stream {
		m.Text = ""
	}
	return m
}

// clock is the time of t, or its day if that is not today.
func (r *locale) clock(t time.Time) timeView {
	t = t.In(r.zone)
	m := timeView{At: t.UTC().Format("2006-01-02T15:04:05.000Z"), Title: t.Format("2006-01-02 15:04:05 -07:00")}
	if m.Text = t.Format(time.TimeOnly); t.YearDay() != r.now.In(r.zone).YearDay() {
		m.Text = t.Format(r.translate("2 Jan"))
	}
	return m
}

// day is the time of t without seconds, and its day if that is not today.
func (r *locale) dateTime(t time.Time) string {
	if t = t.In(r.zone); t.YearDay() == r.now.In(r.zone).YearDay() {
		return t.Format("15:04")
	}
	return t.Format(r.translate("2 Jan, 15:04"))
}

// visible writes characters that are not seen, or change the order of others, as \u202e.
func escapeInvisible(text string) string {
	var b strings.Builder
	for _, c := range text {
		if c == unicode.ReplacementChar || !unicode.IsPrint(c) && c != '\u200d' {
			fmt.Fprintf(&b, "\\u%04x", c)
		} else {
			b.WriteRune(c)
		}
	}
	return b.String()
}

// newClient prepares a label for display.
func newLabelView(label string) labelView {
	program, pid := monitor.SplitLabel(escapeInvisible(label))
	return labelView{program, pid}
}
