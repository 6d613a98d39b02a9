package console

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

const pageSize = 50

// A table defines how rows of type T are searched, filtered and sorted. Its text is in English.
type table[T any] struct {
	search           string      // the search box's placeholder
	singular, plural string      // formats of the row count, as for locale.plural
	filters          []filter[T] // the first matches every row
	columns          []column
	orders           map[string]func(a, b T) int    // by column key
	order            string                         // the key of the column by which the input is already sorted
	matches          func(row T, query string) bool // query is in lowercase
}

// A filter is a subset of rows, selected by the query parameter "show".
type filter[T any] struct {
	key, text string
	match     func(T) bool
}

type column struct {
	Key  string // the CSS class, and the value of the query parameter "sort"
	Text string
	URL  string // sorts by this column

	// Sorted is "ascending", "descending" or empty. In a table it is the column's default direction, if it is sortable.
	// In a listView it is the current direction.
	Sorted string
}

// A listView holds everything around a table's rows.
type listView struct {
	Action  string            // the search form's URL
	Search  string            // its placeholder
	Query   string            // its current value
	Hidden  map[string]string // its hidden fields
	Filters []link
	Columns []column
	Empty   []span // shown if there are no rows
	Pager   pager
}

// A pager says which part of a list is shown, and links to the adjacent parts.
type pager struct {
	Footer         string
	Previous, Next *link // nil at the ends of the list
}

// show applies the request's search, filter and sort order, and returns the rows of the requested page. It sets Empty
// only if the filter hides every row that matches.
func (t *table[T]) show(r *request, all []T) (*listView, []T) {
	v := &listView{
		Action: "." + r.URL.Path, Search: r.translate(t.search), Query: r.searchQuery(), Hidden: map[string]string{},
	}
	for _, f := range []string{"show", "sort"} {
		if value := r.query.Get(f); value != "" {
			v.Hidden[f] = value
		}
	}
	var list []T
	counts := make([]int, len(t.filters))
	show := r.query.Get("show")
	q := strings.ToLower(v.Query)
	for _, row := range all {
		if q != "" && !t.matches(row, q) {
			continue
		}
		for i := range t.filters {
			if t.filters[i].match(row) {
				counts[i]++
				if t.filters[i].key == show {
					list = append(list, row)
				}
			}
		}
	}
	for i, f := range t.filters {
		url := r.urlWith("show", f.key, "page", "")
		v.Filters = append(v.Filters, link{r.translate(f.text), r.number(counts[i]), url, f.key == show})
	}
	if len(list) == 0 && counts[0] > 0 {
		all := []span{{Text: r.plural(counts[0], t.singular, t.plural), Link: v.Filters[0].URL}}
		v.Empty = r.markup("Nothing matches this filter. It hides %s.", all)
	}
	t.sort(r, v, list)
	from, to := v.Pager.cut(r, "page", pageSize, len(list), r.plural(len(list), t.singular, t.plural))
	return v, list[from:to]
}

// forgetCounts removes the numbers of a list that could not be read, because they would all say 0.
func (v *listView) forgetCounts() {
	v.Filters = nil
	v.Pager = pager{}
}

// sort orders list by the query parameter "sort" and sets the column headers. A leading "-" reverses the order.
func (t *table[T]) sort(r *request, v *listView, list []T) {
	by, reverse := strings.CutPrefix(cmp.Or(r.query.Get("sort"), t.order), "-")
	for _, c := range t.columns {
		header := column{Key: c.Key, Text: r.translate(c.Text)}
		sortable := c.Sorted != ""
		if sortable {
			header.URL = r.urlWith("sort", c.Key, "page", "")
		}
		if sortable && c.Key == by {
			if order := t.orders[c.Key]; order != nil {
				slices.SortStableFunc(list, order)
			}
			if reverse {
				slices.Reverse(list)
				header.Sorted = map[string]string{"ascending": "descending", "descending": "ascending"}[c.Sorted]
			} else {
				header.Sorted = c.Sorted
				header.URL = r.urlWith("sort", "-"+c.Key, "page", "")
			}
		}
		v.Columns = append(v.Columns, header)
	}
}

// cut fills in p for a list of n items, and returns the bounds of the page that a query parameter selects. The count is
// n in words.
func (p *pager) cut(r *request, param string, size, n int, count string) (from, to int) {
	page, _ := strconv.Atoi(r.query.Get(param))
	page = min(max(page, 1), max((n+size-1)/size, 1))
	from = (page - 1) * size
	to = min(page*size, n)
	p.Footer = count
	if n > size {
		p.Footer = r.sprintf("%s–%s of %s", r.number(from+1), r.number(to), count)
	}
	if page > 1 {
		p.Previous = &link{Text: r.translate("Previous"), URL: r.urlWith(param, strconv.Itoa(page-1))}
	}
	if to < n {
		p.Next = &link{Text: r.translate("Next"), URL: r.urlWith(param, strconv.Itoa(page+1))}
	}
	return from, to
}
