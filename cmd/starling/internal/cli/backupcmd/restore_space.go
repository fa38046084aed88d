package backupcmd

import (
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// printSpaceNeeded prints the disk space that a node needs for the restores of a dry run. A node
// restores one bucket at a time, so it needs temporary space only for the largest.
func printSpaceNeeded(env *cmdenv.Env, plans ...client.Restoration) {
	var data, temporary uint64
	for _, p := range plans {
		if p.NodeBytes == 0 {
			env.FlushNotef("The node could not estimate the disk space that bucket %s needs.",
				humanize.Printable([]byte(p.Bucket.Name)))
			return
		}
		data += p.NodeBytes
		temporary = max(temporary, p.NodeBytes)
	}
	env.FlushNotef("Each node needs about %s of disk space (%s of it temporarily), in addition to 1.5 times "+
		"its disk reserve.", humanize.Bytes(data+temporary), humanize.Bytes(temporary))
}
