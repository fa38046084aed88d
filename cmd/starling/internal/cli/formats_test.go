package cli

import "github.com/starling-db/starling/internal/tools/bench"

// This file restates the output formats and file names that the end-to-end tests depend on. Users
// depend on them too, so the tests do not share these definitions with the commands.

const (
	importStateSuffix = ".starling-import"
	exportStateSuffix = ".starling-export"
)

// listedCluster is an element of the output of backup list.
type listedCluster struct {
	ID         string         `json:"cluster_id"`
	Restorable []timeRange    `json:"restorable"`
	Buckets    []listedBucket `json:"buckets"`
	Problems   []string       `json:"problems"`
}

// listedBucket is a bucket of a listedCluster.
type listedBucket struct {
	Name       string      `json:"name"`
	Dropped    string      `json:"dropped"`
	Restorable []timeRange `json:"restorable"`
}

// timeRange is a range of restorable seconds.
type timeRange struct {
	From string `json:"from"`
	To   string `json:"to"`
}

// benchReport is the output of bench.
type benchReport struct {
	Distribution        string                  `json:"distribution"`
	N                   int                     `json:"n"`
	Conflict            string                  `json:"conflict"`
	Rate                float64                 `json:"rate"`
	Load                *struct{ Items uint64 } `json:"load"`
	Result              *bench.Result           `json:"result"`
	Servers             *bench.ClusterUsage     `json:"servers"`
	ServerCPUPerMillion *float64                `json:"server_cpu_seconds_per_million"`
	PerOperation        *bench.Cost             `json:"per_operation"`
}

// repairPairReport is the result of repair or verify for one pair of nodes.
type repairPairReport struct {
	Node           string                    `json:"node"`
	Peer           string                    `json:"with"`
	CopiesRepaired uint64                    `json:"copies_mended"`
	ItemsDiffering uint64                    `json:"items_unlike"`
	DifferingKeys  []struct{ Bucket string } `json:"unlike"`
}

// importReport is the output of import.
type importReport struct {
	Rows     int  `json:"rows"`
	Replaced int  `json:"replaced"`
	Failed   int  `json:"failed"`
	Complete bool `json:"complete"`
}

// importState is the content of the state file of an import.
type importState struct {
	Line   int   `json:"line"`
	Offset int64 `json:"offset"`
}
