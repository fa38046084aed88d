package console

import (
	"net/http"

	"github.com/starling-db/starling/internal/tools/humanize"
)

// slowPage is the data of the page that lists the slow requests of all nodes.
type slowPage struct {
	Rows           []slowRow
	Previous, Next string // links to the adjacent pages of Rows
	Missing        string // names of the nodes that did not respond
}

// slowRow is one slow request. User and Token are empty if they are unknown.
type slowRow struct {
	Time, Node, Op, Bucket, User, Token, Took, WaitedFor string
	Outcome                                              badge
}

// loadSlowPage loads the Slow requests page. It does not refresh automatically, because each refresh
// would fetch the traces of up to 100 requests from every node.
func (c *console) loadSlowPage(r *http.Request) (pageLayout, string, error) {
	f := pageLayout{Title: "Slow requests", MenuPath: "/slow", Commands: []string{"starling debug slow"}}
	slow, err := c.Cluster.SlowRequests(r.Context())
	if err != nil {
		return f, "", err
	}
	from, to, previous, next := paginate(r.URL, len(slow.Requests))
	body := slowPage{Previous: previous, Next: next, Missing: joinTruncated(slow.Missing)}
	for _, s := range slow.Requests[from:to] {
		row := slowRow{
			Time: formatTimeToSecond(s.Time), Node: s.Node, Op: s.Op, Bucket: s.Bucket, User: s.User,
			Took: formatLatency(s.Took), WaitedFor: s.WaitedFor, Outcome: badge{classOK, s.Outcome},
		}
		if s.Outcome != "ok" {
			row.Outcome.Class = classCritical
		}
		if s.Token != 0 {
			row.Token = humanize.Hex(s.Token)
		}
		body.Rows = append(body.Rows, row)
	}
	f.Body = body
	return f, "slow", nil
}
