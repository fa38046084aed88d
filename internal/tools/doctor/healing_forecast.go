package doctor

import (
	"cmp"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

const spareAdvice = "start a spare node on another machine, with the --zone of the member that it protects, " +
	"--join and an empty data directory"

// adviceByObstacle replaces the remedies of self-healing, which assume that the member is already dead and
// may suggest its removal.
var adviceByObstacle = map[string]string{
	"placement": spareAdvice + "; without one, self-healing can only replace a node that restarts with an empty disk",
	"no_majority": "the cluster needs at least three members that can vote; " +
		"start more nodes, and add them with starling cluster join NAME",
	"outage":        spareAdvice + "; self-healing never gives up a whole datacenter",
	"disk_space":    "free disk space on that node, or " + spareAdvice,
	"staged_change": "review the change with starling cluster plan, then apply it or run starling cluster unstage",
	"upgrade":       "finish the rolling upgrade",
	"daily_limit":   "find out why nodes keep failing; to allow more actions, see starling cluster self-healing on --help",
	"data_loss":     "raise the bucket's default R and W; see starling bucket alter --help",
}

// forecastWarnings reports each obstacle that would keep self-healing from acting.
func forecastWarnings(h *client.SelfHealing, f *client.HealingForecast) (findings []Finding) {
	for _, o := range humanize.HealingObstacles(h, f) {
		findings = append(findings, Finding{
			State: StateWarn, Message: o.Text, Nodes: o.Members,
			Help: cmp.Or(adviceByObstacle[o.Reason], "fix the problems that the other checks report"),
		})
	}
	return findings
}

// forecastGap says what the forecast leaves open, or returns "".
func forecastGap(f *client.HealingForecast, err error) string {
	if err != nil {
		return "whether it could act is not known, because the forecast failed: " + humanize.Printable([]byte(err.Error()))
	}
	isOpen := func(o client.HealingOutcome) bool { return o.State == client.SelfHealingWaiting }
	if i := slices.IndexFunc(f.Outcomes, isOpen); i >= 0 {
		return "whether it could act is not known yet, because " + humanize.Printable([]byte(f.Outcomes[i].Detail))
	}
	if f.Unexamined > 0 {
		return "that was not checked for " + humanize.Plural(f.Unexamined, "member", "members")
	}
	return ""
}
