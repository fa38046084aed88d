package clustercmd

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func addForceFlag(cmd *cobra.Command, force *bool) {
	cmd.Flags().BoolVar(force, "force", false, "start the rebalance even if the data does not fit on the disks")
}

func applyOptions(force bool) []client.CallOption {
	if force {
		return []client.CallOption{client.IgnoreDiskSpace()}
	}
	return nil
}

// isShortOfSpace reports whether the cluster refused a topology change because its data does not fit.
func isShortOfSpace(err error) bool {
	e, ok := errors.AsType[*client.Error](err)
	return ok && e.Metadata["short_of_space"] != ""
}

// printPlannedSpace prints the disk space of the nodes that gain partitions.
func printPlannedSpace(env *cmdenv.Env, space []client.PlannedSpace) {
	if len(space) == 0 {
		return
	}
	fmt.Fprint(env.Stdout, "\nDisk space after receiving the data, and before dropping any:\n\n")
	t := render.NewTable("NODE", "FREE", "TO RECEIVE", "FREE AFTER", "FITS").AlignRight(1, 2, 3)
	for _, s := range space {
		free, incoming := humanize.Bytes(s.FreeBytes), humanize.Bytes(s.IncomingBytes)
		after, fits := humanize.Bytes(uint64(max(s.FreeAfterBytes, 0))), "yes"
		if s.FreeUnknown {
			free = "unknown"
		}
		if s.SizeUnknown {
			incoming = "unknown"
		}
		if s.FreeUnknown || s.SizeUnknown {
			after, fits = "unknown", "unknown"
		}
		switch {
		case s.MissingBytes > 0:
			fits = "no, " + humanize.Bytes(s.MissingBytes) + " short"
		case !s.FreeUnknown && s.IncomingBytes > s.AvailableBytes:
			fits = "after dropping " + humanize.Bytes(s.OutgoingBytes)
		}
		t.Add(s.Name, free, incoming, after, fits)
	}
	t.Write(env.Stdout, nil)
}
