package humanize

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/starling-db/starling/client"
)

// counterLabels maps the API names of some task counters to their display names.
var counterLabels = map[string]string{"mended": "repaired", "refused": "rejected"}

// CounterName returns the display name of a task's progress counter.
func CounterName(c client.TaskCounter) string { return cmp.Or(counterLabels[c.Name], c.Name) }

// ProgressCounter returns the counter that best indicates a task's progress. That is the last
// counter that has a total, because it is the most fine-grained. If no counter has a total,
// ProgressCounter returns the first counter.
func ProgressCounter(t *client.Task) (found client.TaskCounter) {
	for _, c := range t.Counters {
		if c.Total > 0 || found.Name == "" {
			found = c
		}
	}
	return found
}

// Counter formats a task's progress counter as "3 of 10", or as "3" if it has no total. It returns
// "" for the zero value, which ProgressCounter returns for a task without counters, such as a
// finished restore.
func Counter(c client.TaskCounter) string {
	if c == (client.TaskCounter{}) {
		return ""
	}
	if c.Total == 0 {
		return strconv.FormatInt(c.Done, 10)
	}
	return fmt.Sprintf("%d of %d", c.Done, c.Total)
}

// Counters formats all counters with their display names.
func Counters(counters []client.TaskCounter) string {
	texts := make([]string, 0, len(counters))
	for _, c := range counters {
		texts = append(texts, Counter(c)+" "+CounterName(c))
	}
	return strings.Join(texts, ", ")
}

// TaskArguments formats the arguments that a task was started with.
func TaskArguments(t *client.Task) string {
	texts := make([]string, len(t.Arguments))
	for i, arg := range t.Arguments {
		texts[i] = arg.Name + " " + arg.Value
	}
	return strings.Join(texts, ", ")
}
