package quota

import "time"

// Class selects the allowance that admits a request. Each allowance refills at the user's quota.
//
// The classes form two pairs. A request of a pair's second class is charged to both allowances, but needs
// only its own. It therefore has priority, and the pair together stays within the quota.
type Class int

// The classes. Their order is that of UserDemand.allowances, which omits Ordinary.
const (
	// Ordinary covers reads and writes, with the bytes that they send and return.
	Ordinary Class = iota
	// Lease covers the Ordinary requests that acquire or keep a lease.
	Lease
	// PacedBulk covers deletes, and the bytes that requests read without returning them.
	PacedBulk
	// PacedSmall covers the PacedBulk work of single deletes and of requests that return most of what they read.
	PacedSmall
	numClasses
)

// yieldsTo returns the class that has priority over c, if there is one.
func (c Class) yieldsTo() (_ Class, ok bool) { return c + 1, c == Ordinary || c == PacedBulk }

// allowance holds this node's share of both limits for one Class.
type allowance struct {
	requests, bytes tokenBucket
	// windowItems and windowBytes sum the charges of the current window. bytesPerItem is their ratio in an
	// earlier window, which estimates the responses that rejected requests would have had.
	windowItems, windowBytes, bytesPerItem float64

	// The remaining fields serve the paced classes.
	head       chan struct{} // a lock, held by the first waiting request
	numWaiting int
	admittedAt time.Time // of the latest request
	rangeBytes int       // the cost of the latest range request
}

func (a *allowance) charge(items, bytes int) {
	a.requests.charge(float64(items))
	a.bytes.charge(float64(bytes))
	a.windowItems += float64(items)
	a.windowBytes += float64(bytes)
}

func (a *allowance) endWindow(length time.Duration) {
	a.requests.endWindow(length)
	a.bytes.endWindow(length)
	if a.windowItems > 0 {
		a.bytesPerItem = a.windowBytes / a.windowItems
	}
	a.windowItems, a.windowBytes = 0, 0
}

// wait is like tokenBucket.wait for both limits.
func (a *allowance) wait() time.Duration { return max(a.requests.wait(), a.bytes.wait()) }
