package doctor

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/tableitem"
)

// minSuspectSilence distinguishes a silent suspect from a slow one, which only delays the work that needs it.
const minSuspectSilence = 30 * time.Second

// silentMembers returns the names of the members that do not serve the other nodes.
func silentMembers(s *client.Status) (names []string) {
	reachedByOthers := newLinkReports(s).cutOff
	for _, n := range s.Nodes {
		mayBeSlow := n.Liveness == client.Suspect && !slices.ContainsFunc(s.Links, func(l client.LinkTrouble) bool {
			return l.To == n.Name && l.Silent >= minSuspectSilence
		})
		if n.Member && n.Liveness != client.Alive && !mayBeSlow && !reachedByOthers[n.Name] {
			names = append(names, n.Name)
		}
	}
	slices.Sort(names)
	return names
}

// checkOutage lists the work that silent members hold back in this cluster. Keep it consistent with the table in
// docs/operate/node-down.md. checkRing reports rebalances, and checkBackups reports provisional backups.
func checkOutage(s *clusterState) (findings []Finding) {
	silent := silentMembers(s.status)
	if len(silent) == 0 {
		return nil
	}
	names := joinNames(silent)
	add := func(effect, workaround string) {
		f := Finding{
			State: StateWarn, Message: "without " + names + ", " + effect,
			Help: "restart, replace or remove " + names, Nodes: silent,
		}
		if workaround != "" {
			f.Help += ", or " + workaround
		}
		findings = append(findings, f)
	}
	add("garbage collection stops, so tombstones, retry marks, counter writers and dropped bucket names accumulate", "")
	add("verify and repair are incomplete, corrupt items may stay in quarantine, and failover drills do not start", "")
	if buckets := bucketNames(s.buckets, needsEveryOwner); len(buckets) > 0 {
		add("requests to "+joinBucketNames(buckets)+" can fail, because the default R or W needs every replica",
			"run starling bucket alter -r quorum -w quorum "+quoteArgs(buckets[0]))
	}
	if tables := bucketNames(s.withSchemas, isEnablingStream); len(tables) > 0 {
		add("enabling the stream of "+joinNames(tables)+" cannot finish", "")
	}
	if nodes := rebuildingNodes(s.status); len(nodes) > 0 {
		add("the rebuild of "+joinNames(nodes)+" may be unable to finish", "")
	}
	if len(s.status.Replication) > 0 {
		add("the bound on the replication lag does not advance, and bounded reads can fail", "read with --written-at")
	}
	if s.archive.On {
		add("no complete full backup can be taken, so restores take longer as the log grows", "")
	}
	if len(checkVersions(s)) > 0 {
		add("the upgrade may be unable to finish, because new features need the new version on every member", "")
	}
	if len(silent) > 1 {
		add("the names of recently dropped buckets cannot be reused", "choose other names")
	}
	return findings
}

func rebuildingNodes(s *client.Status) (names []string) {
	for _, n := range s.Nodes {
		if n.Lag != nil && n.Lag.Rebuilding > 0 {
			names = append(names, n.Name)
		}
	}
	return names
}

func bucketNames(buckets []client.Bucket, match func(client.Bucket) bool) (names []string) {
	for _, b := range buckets {
		if match(b) {
			names = append(names, b.Name)
		}
	}
	return names
}

// needsEveryOwner ignores majorities of few replicas, which checkPlacements reports.
func needsEveryOwner(b client.Bucket) bool {
	isAll := func(l client.Level) bool { return l == client.All || l == client.Level(b.N) }
	return b.N > 1 && (isAll(b.R) || isAll(b.W))
}

func isEnablingStream(b client.Bucket) bool {
	var schema struct{ Stream *tableitem.Stream }
	if err := json.Unmarshal([]byte(b.Schema), &schema); err != nil || schema.Stream == nil {
		return false
	}
	return schema.Stream.State == tableitem.Preparing || schema.Stream.State == tableitem.Recording
}
