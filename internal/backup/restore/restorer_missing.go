package restore

import (
	"slices"

	"github.com/starling-db/starling/internal/metadata"
)

// maxMissingParts limits how many missing parts of the archive are listed in the metadata of a
// bucket that was restored from an incomplete archive.
const maxMissingParts = 10

// missingParts returns the parts of the archive that any member lacked when it restored b.
func (rs *Restorer) missingParts(b *metadata.Bucket) (out []string) {
	reports := rs.restores.Reports()
	for _, report := range rs.opts.PeerReports() {
		reports = append(reports, report.GetRestores()...)
	}
	for _, r := range reports {
		if reportRestoreID(r) != bucketRestoreID(b) {
			continue
		}
		for _, part := range r.GetMissing() {
			if !slices.Contains(out, part) {
				out = append(out, part)
			}
		}
	}
	if len(out) > maxMissingParts {
		out = append(out[:maxMissingParts], "further parts (see starling backup verify --data 100%)")
	}
	return out
}
