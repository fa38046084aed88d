package httpapi

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"regexp"
	"strings"

	"github.com/starling-db/starling/client"
)

// versionFormat formats a version's dot as TIMESTAMP-WRITER. The timestamp comes first, so that the
// text of a newer version sorts later.
const versionFormat = "%016x-%016x"

// formatVersion returns the text of a dot, or "" for the zero dot. The version's ETag is this text
// in double quotes.
func formatVersion(d client.Dot) string {
	if d == (client.Dot{}) {
		return ""
	}
	return fmt.Sprintf(versionFormat, uint64(d.HLC), uint64(d.Actor))
}

func formatETag(d client.Dot) string { return `"` + formatVersion(d) + `"` }

var etagSyntax = regexp.MustCompile(`^(W/)?"[^"]*"$`)

// parseETag returns the dot that an ETag encodes. If the tag is weak (W/) or was not produced by
// formatETag, it returns a dot that matches no version.
func parseETag(tag string) (d client.Dot) {
	if _, err := fmt.Sscanf(tag, `"`+versionFormat+`"`, &d.HLC, &d.Actor); err != nil || formatETag(d) != tag {
		return client.Dot{Actor: math.MaxUint64, HLC: 1}
	}
	return d
}

// setETag sets the entity tag of a value if the bucket is linearizable.
func (r *request) setETag(d client.Dot) {
	if d != (client.Dot{}) && r.node.IsLinearizable(r.bucket) {
		r.w.Header().Set("Etag", formatETag(d))
	}
}

// addWriteCondition converts If-Match or If-None-Match to an option. The node rejects the write unless
// the bucket is linearizable.
func (r *request) addWriteCondition() error {
	match, noneMatch := r.http.Header["If-Match"], r.http.Header["If-None-Match"]
	numConditions := len(match) + len(noneMatch) + len(r.http.Header["Starling-Context"]) +
		len(r.queryValues["if_value"]) + len(r.queryValues["if_at_least"])
	switch {
	case numConditions > 1:
		return invalidf("a write can have only one of If-Match, If-None-Match, Starling-Context, if_value and if_at_least")
	case match == nil && noneMatch == nil:
	case noneMatch != nil && noneMatch[0] != "*":
		return invalidf("invalid If-None-Match: must be * for a write")
	case noneMatch != nil:
		r.opts = append(r.opts, client.IfAbsent())
	case match[0] == "*":
		r.opts = append(r.opts, client.IfPresent())
	case etagSyntax.MatchString(match[0]):
		r.opts = append(r.opts, client.IfVersion(parseETag(match[0])))
	default:
		return invalidf("invalid If-Match: must be * or one ETag, including its quotes")
	}
	return nil
}

// contextIsCondition reports whether a write must fail if its causal context is stale. The empty context
// then needs the condition IfAbsent, because the node cannot distinguish it from a missing context.
// An unknown bucket counts as linearizable, since the node may learn of it before the write.
func (r *request) contextIsCondition(ctx context.Context) bool {
	policy, known := r.node.ConflictPolicy(ctx, r.bucket)
	return !known || client.Conflict(policy) == client.ConflictLinearizable
}

// checkReadConditions evaluates If-Match and If-None-Match against the version that a read found.
func (r *request) checkReadConditions(current client.Dot) (notModified bool, _ error) {
	match, noneMatch := r.http.Header["If-Match"], r.http.Header["If-None-Match"]
	switch {
	case match == nil && noneMatch == nil:
		return false, nil
	case !r.node.IsLinearizable(r.bucket):
		return false, invalidf("If-Match and If-None-Match require a linearizable bucket")
	case match != nil && !listHasETag(match[0], current):
		return false, newProblem(http.StatusPreconditionFailed, reasonPrecondition, "the item has another version")
	}
	return noneMatch != nil && listHasETag(strings.ReplaceAll(noneMatch[0], `W/"`, `"`), current), nil
}

func listHasETag(list string, d client.Dot) bool {
	want := formatETag(d)
	for tag := range strings.SplitSeq(list, ",") {
		if tag = strings.TrimSpace(tag); tag == "*" || tag == want {
			return true
		}
	}
	return false
}
