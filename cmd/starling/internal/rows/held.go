package rows

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
)

// maxHeldBytes is how much a heldRequests keeps in memory. It is DynamoDB's limit on a BatchWriteItem
// request, so only concatenated requests need a file.
const maxHeldBytes = 16 << 20

// heldRequests stores write requests until the end of the input shows whether they are needed.
type heldRequests struct {
	recent bytes.Buffer
	file   *os.File // holds the requests before recent; nil until they exceed maxHeldBytes
	// err is the first failure to write file. It matters only if the requests are needed.
	err error
}

func (h *heldRequests) add(request json.RawMessage) {
	if h.err == nil && h.recent.Len() > maxHeldBytes {
		h.err = h.spill()
	}
	if h.err == nil {
		h.recent.Write(request)
		h.recent.WriteByte('\n')
	}
}

func (h *heldRequests) spill() (err error) {
	if h.file == nil {
		if h.file, err = os.CreateTemp("", "starling-import-"); err != nil {
			return err
		}
	}
	_, err = h.recent.WriteTo(h.file)
	return err
}

// open returns a decoder of all requests.
func (h *heldRequests) open() (*json.Decoder, error) {
	if h.err != nil {
		return nil, fmt.Errorf("failed to buffer the requests; put the files in a directory and import that: %w", h.err)
	}
	if h.file == nil {
		return json.NewDecoder(&h.recent), nil
	}
	_, err := h.file.Seek(0, io.SeekStart)
	return json.NewDecoder(io.MultiReader(h.file, &h.recent)), err
}

// discard deletes the temporary file. A failure leaves only garbage behind.
func (h *heldRequests) discard() {
	if h.file != nil {
		_ = h.file.Close()
		_ = os.Remove(h.file.Name())
	}
}
