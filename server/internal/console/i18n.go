package console

import (
	"fmt"
	"regexp"
	"strings"
	"time"
)

// A locale formats text and times for one user.
type locale struct {
	lang   string
	zone   *time.Location
	now    time.Time
	asOf   time.Time // if set, running durations stop at this time, after which nothing is known
	stream bool      // leave running durations to the browser, so that the passage of time causes no updates
}

// chinese maps the English messages in the code and templates to their translations. Each line of zh.txt has the form
// "English | Chinese".
var chinese = func() map[string]string {
	list := map[string]string{}
	text, _ := files.ReadFile("zh.txt")
	for line := range strings.Lines(string(text)) {
		english, chinese, _ := strings.Cut(strings.TrimSpace(line), " | ")
		list[english] = chinese
	}
	return list
}()

// translate returns a message in the user's language.
func (l *locale) translate(english string) string {
	if text, ok := chinese[english]; ok && l.lang == "zh" {
		return text
	}
	return english
}

// sprintf translates a format and applies it. Its verbs are %s and, to reorder the arguments, %[1]s.
func (l *locale) sprintf(english string, args ...string) string {
	values := make([]any, len(args))
	for i, arg := range args {
		values[i] = arg
	}
	return fmt.Sprintf(l.translate(english), values...)
}

// plural formats a count. It returns singular if n is 1 and the language has a singular form.
func (l *locale) plural(n int, singular, plural string) string {
	if n == 1 && l.lang != "zh" {
		return singular
	}
	return l.sprintf(plural, l.number(n))
}

var markupPattern = regexp.MustCompile("\\*\\*|!!|`|%(?:\\[(\\d)\\])?s")

// markup translates a format and applies it. The format may contain **bold**, !!warning!! and `code` text, and the
// verbs %s and %[1]s. An argument may be a timeView, a []span or any printable value, and is never parsed as markup.
func (l *locale) markup(english string, args ...any) (list []span) {
	var style span
	add := func(p span) {
		if p.Text != "" || p.Time != nil {
			p.Strong = p.Strong || style.Strong
			p.Warn = p.Warn || style.Warn
			p.Code = p.Code || style.Code
			list = append(list, p)
		}
	}
	text := l.translate(english)
	begin := 0
	next := 0
	for _, m := range markupPattern.FindAllStringSubmatchIndex(text, -1) {
		add(span{Text: text[begin:m[0]]})
		begin = m[1]
		switch text[m[0]:m[1]] {
		case "**":
			style.Strong = !style.Strong
		case "!!":
			style.Strong = !style.Strong
			style.Warn = !style.Warn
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

// appendItem adds an item to a list in running text.
func (l *locale) appendItem(list, item []span) []span {
	if len(list) == 0 {
		return item
	}
	return l.markup("%s, %s", list, item)
}

// plainText returns the text of list without its styles.
func plainText(list []span) string {
	var b strings.Builder
	for _, p := range list {
		b.WriteString(p.Text)
		if p.Time != nil {
			b.WriteString(p.Time.Text)
		}
	}
	return b.String()
}
