package backupcmd

import (
	"fmt"
	"strings"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/backup/maintenance"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// maxColdRows is how many of a cluster's cold objects a table shows.
const maxColdRows = 10

// jsonColdObject is an archive object in cold storage, with the period that it covers.
type jsonColdObject struct {
	Name string `json:"name"`
	From string `json:"from"`
	To   string `json:"to"`
}

func coldObjectsJSON(r *maintenance.Report) (out []jsonColdObject) {
	for _, o := range r.ColdObjects {
		out = append(out, jsonColdObject{r.Cluster + "/" + o.Path(),
			render.FormatTimeSeconds(o.From.Next().Time()), render.FormatTimeSeconds(o.End.Next().Time())})
	}
	return out
}

func writeColdTables(env *cmdenv.Env, reports []jsonVerifyReport) {
	for _, r := range reports {
		if len(r.ColdObjects) == 0 {
			continue
		}
		t := render.NewTable("IN COLD STORAGE")
		for _, o := range r.ColdObjects[:min(len(r.ColdObjects), maxColdRows)] {
			t.Add(o.Name)
		}
		fmt.Fprintln(env.Stdout)
		t.Write(env.Stdout, nil)
		env.FlushNotef("Cluster %s: %s in cold storage could not be checked (-o json lists all).",
			r.ClusterID, humanize.Plural(len(r.ColdObjects), "object", "objects"))
		noteColdTimes(env, r.ClusterID, r.ColdTimes, "Retrieve the objects before you restore to such a time.")
	}
}

// noteColdTimes prints the times that need objects in cold storage, if there are any.
func noteColdTimes(env *cmdenv.Env, cluster string, times []jsonTimeRange, advice string) {
	var ranges []string
	for _, r := range times {
		ranges = append(ranges, r.From+" to "+r.To)
	}
	if len(ranges) > 0 {
		env.FlushNotef("Cluster %s: these times need objects in cold storage: %s. %s",
			cluster, strings.Join(ranges, ", "), advice)
	}
}
