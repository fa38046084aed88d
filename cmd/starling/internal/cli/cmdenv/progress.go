package cmdenv

import (
	"fmt"
	"sync"
	"time"

	"github.com/schollz/progressbar/v3"

	"github.com/starling-db/starling/internal/encoding/plaintext"
)

// Progress draws a progress bar if stderr is a terminal. It is safe for concurrent use.
type Progress struct {
	env *Env
	mu  sync.Mutex
	bar *progressbar.ProgressBar
}

// NewProgress starts a progress bar with the given total number of steps, or -1 if the total is
// unknown. If bytes is set, the steps are displayed as a size in bytes.
func (env *Env) NewProgress(description string, steps int64, bytes bool) *Progress {
	p := &Progress{env: env}
	if !env.IsTerminal(env.Err) {
		return p
	}
	p.bar = progressbar.NewOptions64(steps,
		progressbar.OptionSetWriter(unfiltered(env.Err)),
		progressbar.OptionSetDescription(plaintext.Escape(description)),
		progressbar.OptionShowBytes(bytes),
		progressbar.OptionSetWidth(30),
		progressbar.OptionThrottle(100*time.Millisecond),
		progressbar.OptionSetSpinnerChangeInterval(0), // otherwise, a goroutine redraws the bar even after Finish
		progressbar.OptionClearOnFinish(),
	)
	return p
}

// SetRows sets the bar's completed amount to step, and shows "<rows> rows" next to the bar.
// Rendering errors are ignored.
func (p *Progress) SetRows(step int64, rows int) { p.Update(step, 0, fmt.Sprintf("%d rows", rows)) }

// Update sets the number of completed steps, the total number of steps, and the text next to the
// bar. A total of 0 leaves the bar's total unchanged.
func (p *Progress) Update(done, total int64, text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.bar == nil {
		return
	}
	p.bar.Describe(plaintext.Escape(text))
	if total > 0 && total != p.bar.GetMax64() {
		p.bar.ChangeMax64(total)
	}
	_ = p.bar.Set64(done)
}

// Notef writes a line above the bar.
func (p *Progress) Notef(format string, args ...any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.bar != nil {
		_ = p.bar.Clear()
	}
	p.env.Notef(format, args...)
}

// Finish removes the bar. It is idempotent.
func (p *Progress) Finish() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.bar != nil {
		_ = p.bar.Clear()
		p.bar = nil
	}
}
