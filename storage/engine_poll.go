package storage

import "time"

// startPolling adapts the store to its disk and its workload, now and periodically until it closes.
func (e *engine) startPolling(reportsDiskUsage bool) {
	poll := func() {
		if reportsDiskUsage {
			e.checkDiskSpace()
		}
		e.updateL0Deferral()
		e.pollFilterSizes()
	}
	e.l0.credit = e.opts.MemTableBytes // a node begins by catching up on writes
	// Create the ballast file now, because the disk may fill up as soon as requests arrive.
	poll()
	go func() {
		defer close(e.pollingDone)
		ticker := time.NewTicker(spacePollInterval)
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
				poll()
			case <-e.closed:
				return
			}
		}
	}()
}
