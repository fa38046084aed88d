package ring

import (
	"encoding/binary"
	"slices"
)

// history decodes the tables that record when each partition changed owners (see ownerHistory).
// cells is the number of entries per table. Every entry is an epoch number and must not exceed
// e.Number. The epochs that introduced a partition's current and future owners must not be later
// than the partition's last ownership change.
func (d *decoder) history(e *Epoch, cells int) (t ownerHistory) {
	t.lastChanged = d.epochTable("changed", cells, e.Number)
	t.ownersSince = d.epochTable("origin", cells, e.Number)
	if e.Joint() {
		t.nextOwnersSince = d.epochTable("next origin", cells, e.Number)
	}
	if d.Err != nil || t.lastChanged == nil && t.ownersSince == nil && t.nextOwnersSince == nil {
		return t
	}
	for i := range cells {
		if t.ownersSince.cell(i) > t.lastChanged.cell(i) || t.nextOwnersSince.cell(i) > t.lastChanged.cell(i) {
			d.Fail("ownership history entry %d has an origin epoch later than its last ownership change", i)
			return t
		}
	}
	return t
}

// dedicatedGroups decodes the replication groups of buckets whose replication was changed (see
// Resized) into e.
func (d *decoder) dedicatedGroups(e *Epoch, format byte) {
	count := int(d.Uvarint("number of buckets with a changed replication factor",
		1, uint64(dedicatedGroupLimit(e.Partitions()))))
	for i := 0; i < count && d.Err == nil; i++ {
		var c dedicatedGroup
		if id := d.Bytes("bucket id", 8); id != nil {
			c.Bucket = binary.BigEndian.Uint64(id)
		}
		c.Made = int(d.Byte("initial replication factor"))
		if !e.admitsNewBuckets(c.Made) {
			d.Fail("invalid initial replication factor %d: must be 1 to %d, or a shared group", c.Made, MaxReplicas)
		}
		c.Since = d.Uvarint("epoch of the first replication factor change", 0, e.Number)
		c.N, c.Centers = d.replicaCount("replication factor"), d.datacenterReplicas(format)
		if c.Next, c.NextCenters = c.N, c.Centers; e.Joint() {
			c.Next, c.NextCenters = d.replicaCount("next replication factor"), d.datacenterReplicas(format)
		}
		for _, problem := range []string{c.Centers.Fault(c.N), c.NextCenters.Fault(c.Next)} {
			if problem != "" {
				d.Fail("bucket %016x: %s", c.Bucket, problem)
			}
		}
		if c.Bucket == 0 || slices.ContainsFunc(e.dedicatedGroups,
			func(o dedicatedGroup) bool { return o.Bucket == c.Bucket }) {
			d.Fail("bucket id %016x is zero or appears in two replication groups", c.Bucket)
		}
		if d.Err == nil {
			c.ownerHistory = d.history(e, e.Partitions())
		}
		if d.Err == nil {
			if c.base = newPlacement(e.Base, c.N, c.Centers); e.Joint() {
				c.next = newPlacement(e.Next, c.Next, c.NextCenters)
			}
		}
		e.dedicatedGroups = append(e.dedicatedGroups, c)
	}
	if d.Err == nil && e.format() != format {
		d.Fail("an epoch with these replica counts must use format %d", e.format())
	}
}

// datacenterReplicas decodes the replica counts per datacenter. It returns nil if there are none.
func (d *decoder) datacenterReplicas(format byte) Centers {
	if format < datacenterReplicasFormat {
		return nil
	}
	var centers Centers
	last := ""
	for i := range int(d.Uvarint("number of datacenters", 0, MaxPlacedDatacenters)) {
		name := string(d.Bytes("datacenter name", int(d.Uvarint("datacenter name length", 0, MaxZoneBytes))))
		if i > 0 && name <= last {
			d.Fail("datacenters are not sorted: %q follows %q", name, last)
		}
		if centers == nil {
			centers = make(Centers)
		}
		centers[name], last = uint32(d.replicaCount("datacenter replica count")), name
	}
	return centers
}

// replicaCount decodes a one-byte number of replicas. field names the value in error messages.
func (d *decoder) replicaCount(field string) int {
	n := int(d.Byte(field))
	if n < 1 || n > MaxPlacedReplicas {
		d.Fail("invalid %s %d: must be 1 to %d", field, n, MaxPlacedReplicas)
	}
	return n
}

// epochTable decodes a run-length encoded table of epoch numbers, each at most maxEpoch. It returns
// nil for a table of zeros. cells is the number of entries, and field names the table in error
// messages.
func (d *decoder) epochTable(field string, cells int, maxEpoch uint64) epochTable {
	var table epochTable
	for len(table) < cells {
		run := d.Uvarint(field, 1, uint64(cells-len(table)))
		value := d.Uvarint(field, 0, maxEpoch)
		switch {
		case d.Err != nil:
			return nil
		case len(table) > 0 && table[len(table)-1] == value:
			d.Fail("%s: two adjacent run-length entries have the same epoch %d", field, value)
			return nil
		case int(run) == cells && value == 0:
			return nil
		case table == nil:
			table = make(epochTable, 0, cells)
		}
		for range run {
			table = append(table, value)
		}
	}
	return table
}
