package metric

import "io"

// A CountingReader adds the bytes that it reads from R to Count, and reports each new sum.
type CountingReader struct {
	R      io.Reader
	Count  uint64
	Report func(count uint64)
}

// Read implements io.Reader.
func (c *CountingReader) Read(p []byte) (int, error) {
	n, err := c.R.Read(p)
	if c.Count += uint64(n); n > 0 {
		c.Report(c.Count)
	}
	return n, err
}
