package console

import (
	"cmp"
	"slices"
	"strings"
)

// compareNames orders names naturally: it compares runs of digits as numbers, so n2 precedes n10.
func compareNames(a, b string) int {
	for restA, restB := a, b; ; {
		if restA == "" || restB == "" {
			return cmp.Or(cmp.Compare(len(restA), len(restB)), cmp.Compare(a, b))
		}
		afterA, afterB := strings.TrimLeft(restA, "0123456789"), strings.TrimLeft(restB, "0123456789")
		order := 0
		if afterA == restA || afterB == restB {
			order, afterA, afterB = cmp.Compare(restA[0], restB[0]), restA[1:], restB[1:]
		} else {
			x := strings.TrimLeft(strings.TrimSuffix(restA, afterA), "0")
			y := strings.TrimLeft(strings.TrimSuffix(restB, afterB), "0")
			order = cmp.Or(cmp.Compare(len(x), len(y)), cmp.Compare(x, y))
		}
		if order != 0 {
			return order
		}
		restA, restB = afterA, afterB
	}
}

// sortedByName returns a copy of list in the natural order of its elements' names.
func sortedByName[T any](list []T, name func(T) string) []T {
	return slices.SortedStableFunc(slices.Values(list), func(a, b T) int { return compareNames(name(a), name(b)) })
}
