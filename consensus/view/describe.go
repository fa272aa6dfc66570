package view

import "fmt"

// DescribeRecord returns a line for people about each of the first commands in the payload of a
// record, at most most of them, and the number of all commands. The lines may contain whatever a
// client or a faulty node has written.
func (k AppKind) DescribeRecord(payload []byte, most int) (lines []string, commands int) {
	all, host := [][]byte{payload}, uint64(0)
	if !k.Unbatched {
		var err error
		if all, host, err = decodeRecord(payload); err != nil {
			return []string{"void: " + err.Error()}, 0
		}
	}
	if host != 0 {
		return []string{"tick of the clock"}, 0
	}
	for _, command := range all[:min(len(all), most)] {
		line := fmt.Sprintf("%d bytes", len(command))
		if k.Describe != nil {
			line = k.Describe(command)
		}
		lines = append(lines, line)
	}
	return lines, len(all)
}
