package console

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

const pageSize = 50

// table says how a list is shown: locks, or the runs of package once.
type table[T any] struct {
	search    string // what can be searched for
	one, more string // how many there are: "1 lock", "%s locks"
	filters   []filter[T]
	columns   []column
	orders    map[string]func(a, b T) int // of the columns that can be sorted by, with the field "sort"
	order     string                      // that the list has already
	matches   func(row T, q string) bool  // q is in lower case
}

// filter is a kind of rows that can be asked for, by the field "show".
type filter[T any] struct {
	key, text string
	match     func(T) bool
}

// show makes the list that the address asks for, and gives the rows of its page.
func (t *table[T]) show(r *request, all []T) (*listView, []T) {
	v := &listView{Action: "." + r.URL.Path, Search: r.translate(t.search), Query: r.query.Get("q"), Hidden: map[string]string{}}
	for _, f := range []string{"show", "sort"} {
		if value := r.query.Get(f); value != "" {
			v.Hidden[f] = value
		}
	}
	var list []T
	counts, show, q := make([]int, len(t.filters)), r.query.Get("show"), strings.ToLower(v.Query)
	for _, row := range all {
		if q != "" && !t.matches(row, q) {
			continue
		}
		for i := range t.filters {
			if t.filters[i].match(row) {
				if counts[i]++; t.filters[i].key == show {
					list = append(list, row)
				}
			}
		}
	}
	for i, f := range t.filters {
		v.Filters = append(v.Filters, link{r.translate(f.text), r.number(counts[i]), r.urlWith("show", f.key), f.key == show})
	}
	t.sort(r, v, list)
	return v, t.page(r, v, list)
}

// sort sorts a list by the field "sort", and tells the columns.
func (t *table[T]) sort(r *request, v *listView, list []T) {
	by, reverse := strings.CutPrefix(cmp.Or(r.query.Get("sort"), t.order), "-")
	for _, c := range t.columns {
		order, natural := t.orders[c.Key], c.Sorted
		if c.Text, c.Sorted = r.translate(c.Text), ""; natural != "" {
			c.URL = r.urlWith("sort", c.Key)
		}
		if natural != "" && c.Key == by {
			if order != nil {
				slices.SortStableFunc(list, order)
			}
			if c.Sorted = natural; reverse {
				slices.Reverse(list)
				c.Sorted = map[string]string{"ascending": "descending", "descending": "ascending"}[natural]
			} else {
				c.URL = r.urlWith("sort", "-"+c.Key)
			}
		}
		v.Columns = append(v.Columns, c)
	}
}

// page gives the rows of the field "page".
func (t *table[T]) page(r *request, v *listView, list []T) []T {
	page, _ := strconv.Atoi(r.query.Get("page"))
	page = min(max(page, 1), max((len(list)+pageSize-1)/pageSize, 1))
	from, to := (page-1)*pageSize, min(page*pageSize, len(list))
	address := func(page int) string { return queryPrefix(r.pageURL()) + "page=" + strconv.Itoa(page) }
	if v.Footer = r.plural(len(list), t.one, t.more); len(list) > pageSize {
		v.Footer = r.sprintf("%s–%s of %s", r.number(from+1), r.number(to), v.Footer)
	}
	if page > 1 {
		v.Back = address(page - 1)
	}
	if to < len(list) {
		v.Next = address(page + 1)
	}
	return list[from:to]
}
