package seam

import (
	"os"

	"github.com/starling-db/starling/node/transaction"
)

// InspectionPath returns the file to which the node with data directory dir writes a
// transactions.Inspection when it receives SIGUSR1.
func InspectionPath(dir string) string { return dir + ".transactions.json" }

// AfterStep implements transaction.Observer. It sends SIGKILL to this process if step is
// Settings.KillAfter.
func (s *Injector) AfterStep(step transaction.ProtocolStep) {
	s.mu.Lock()
	kill := s.settings.KillAfter == step
	s.mu.Unlock()
	if !kill {
		return
	}
	self, err := os.FindProcess(os.Getpid())
	if err == nil {
		err = self.Kill()
	}
	if err != nil {
		panic(err)
	}
	select {} // the next step must not start before the signal arrives
}
