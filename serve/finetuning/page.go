package finetuning

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
)

// pageMax is the most entries of a list in one answer.
const pageMax = 10_000

// listed is an entry of a list. Its id sorts by age.
type listed interface{ id() string }

// writePage answers with the entries that after, limit and order ask for; by default the newest limit.
func writePage[T listed](w http.ResponseWriter, r *http.Request, all []T, limit int) error {
	query, sign := r.URL.Query(), -1
	if text := query.Get("limit"); text != "" {
		var err error
		if limit, err = strconv.Atoi(text); err != nil || limit < 1 {
			return invalid("limit", "limit is %.20q; give a whole number from 1 to %d", text, pageMax)
		}
	}
	switch order := query.Get("order"); order {
	case "asc":
		sign = 1
	case "", "desc":
	default:
		return invalid("order", "order is %.20q; give asc or desc", order)
	}
	if after := query.Get("after"); after != "" {
		all = slices.DeleteFunc(all, func(x T) bool { return sign*cmp.Compare(x.id(), after) <= 0 })
	}
	slices.SortFunc(all, func(a, b T) int { return sign * cmp.Compare(a.id(), b.id()) })
	n := min(len(all), limit, pageMax)
	page := object{"object": "list", "data": append([]T{}, all[:n]...), "has_more": n < len(all), "first_id": nil, "last_id": nil}
	if n > 0 {
		page["first_id"], page["last_id"] = all[0].id(), all[n-1].id()
	}
	return writeJSON(w, page)
}
