package cluster

import "time"

// SinceOutage returns the time since this node last started, resumed after a pause, or regained
// contact with a peer. It may have missed writes until then.
func (v *View) SinceOutage() time.Duration { return v.detector.SinceOutage() }
