// Package spelling finds the name that a user probably meant.
package spelling

import (
	"slices"
	"strings"
)

// Nearest returns the known name that differs from name only in case, by a suffix, in the order of its
// letters or by a few edits. It returns "" if there is none, or if several are equally near.
func Nearest(name string, known []string) string {
	name = strings.ToLower(name)
	for _, matches := range []func(string) bool{
		func(k string) bool { return k == name },
		func(k string) bool { return strings.HasPrefix(k, name) || strings.HasPrefix(name, k) },
		func(k string) bool { return slices.Equal(sortedBytes(k), sortedBytes(name)) },
		func(k string) bool { return EditDistance(k, name) <= 1 },
		func(k string) bool { return EditDistance(k, name) <= len(name)/3 },
	} {
		near := slices.DeleteFunc(slices.Clone(known), func(k string) bool { return !matches(strings.ToLower(k)) })
		if len(near) == 1 {
			return near[0]
		}
		if len(near) > 1 {
			break
		}
	}
	return ""
}

func sortedBytes(s string) []byte { return slices.Sorted(slices.Values([]byte(s))) }

// EditDistance returns the Levenshtein distance between a and b.
func EditDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			cost := diagonal
			if a[i] != b[j] {
				cost++
			}
			diagonal = row[j+1]
			row[j+1] = min(cost, row[j+1]+1, row[j]+1)
		}
	}
	return row[len(b)]
}
