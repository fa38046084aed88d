package console

import (
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// replicationTiles returns a tile for each datacenter, if the cluster has several.
func replicationTiles(s *client.Status) (tiles []statTile) {
	classes := map[client.Severity]string{client.Yellow: classWarning, client.Red: classCritical}
	for _, l := range humanize.ReplicationLags(s) {
		tiles = append(tiles, statTile{
			Name: "Replication lag from " + l.Datacenter, Value: l.Lag, Note: l.Note, Class: classes[l.Severity],
		})
	}
	return tiles
}
