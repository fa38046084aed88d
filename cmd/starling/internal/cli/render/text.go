package render

import (
	"bufio"
	"fmt"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// ConflictPolicyName returns the name of a conflict policy for human-readable output. JSON output uses
// Conflict.String instead, which abbreviates "linearizable" to "linear".
func ConflictPolicyName(c client.Conflict) string {
	if c == client.ConflictLinearizable {
		return "linearizable"
	}
	return c.String()
}

// FormatTimeSeconds formats t as RFC 3339 in UTC with a precision of one second. The result is a
// valid value for the --at flag of starling restore.
func FormatTimeSeconds(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// FormatExpiry formats an expiration time for tables and JSON. It returns "" for the zero time.
func FormatExpiry(at time.Time) string {
	if at.IsZero() {
		return ""
	}
	return humanize.Time(at)
}

// versionText formats a version's identifier for the --if-version flag, as HLC@ACTOR: the version's
// timestamp and the ID of its writer.
func versionText(d client.Dot) string {
	return humanize.Hex(uint64(d.HLC)) + "@" + humanize.Hex(uint64(d.Actor))
}

// DescribeCurrentValue returns a sentence to print after a conditional write has failed. v is the
// item's current version. A nil v.Value means that the node omitted the value because of its size.
func DescribeCurrentValue(v *client.Version) string {
	if v.Value == nil {
		return fmt.Sprintf("The current value is larger than 64 KiB (version %s).", versionText(v.Dot))
	}
	return fmt.Sprintf("The current value is %s (version %s).", humanize.Printable(v.Value), versionText(v.Dot))
}

// FormatRecoveryObjective formats a recovery point or recovery time objective (RPO or RTO) for a table. It
// returns "none" for zero, which means that no objective is set.
func FormatRecoveryObjective(objective time.Duration) string {
	if objective == 0 {
		return "none"
	}
	return FormatDuration(objective)
}

// FormatDuration formats a duration without trailing zero units: 15m instead of 15m0s.
func FormatDuration(d time.Duration) string {
	text := d.String()
	if short, ok := strings.CutSuffix(text, "m0s"); ok {
		text = short + "m"
	}
	if short, ok := strings.CutSuffix(text, "h0m"); ok {
		text = short + "h"
	}
	return text
}

// FormatColumns lays out short strings in three rows, filling one column at a time.
func FormatColumns(texts []string) string {
	const lines = 3
	rows := make([][]string, lines)
	for i, text := range texts {
		indent := "  "
		if i < lines {
			indent = "    "
		}
		rows[i%lines] = append(rows[i%lines], indent+text)
	}
	t := NewTable(rows[0]...)
	t.rows = rows[1:]
	var b strings.Builder
	w := bufio.NewWriter(&b)
	t.Write(w, nil)
	_ = w.Flush() // writing to a Builder cannot fail
	return strings.TrimRight(b.String(), "\n")
}
