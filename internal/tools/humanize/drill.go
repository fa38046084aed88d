package humanize

import "github.com/starling-db/starling/client"

// MeasuredInDrill reports which figures a restore drill has measured. A drill that stops early, or whose
// nodes report no size, records zeros for the rest.
func MeasuredInDrill(r *client.RestoreDrill) (loss, took, size bool) {
	// The estimate for the cluster is the drill's last step. A restored bucket holds at least a test item.
	return r.At.Unix() > 0, r.ClusterTook > 0, r.Bytes > 0
}
