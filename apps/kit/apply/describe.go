package apply

import (
	"fmt"
	"strings"

	"ledgerd/apps"
)

// DescribeRecord returns a line for people about each of the first commands in the payload of a
// record, at most most of them, and the number of all commands. The lines may contain whatever a
// client or a faulty node has written.
func DescribeRecord(k apps.Kind, payload []byte, most int) (lines []string, commands int) {
	all := [][]byte{payload}
	if !k.Unbatched {
		var err error
		if all, _, err = decodeRecord(payload); err != nil {
			return []string{"void: " + err.Error()}, 0
		}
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

// DescribeTick returns a line for people about the payload of a record of consensus.AppClock. The
// line may contain whatever a faulty node has written.
func DescribeTick(payload []byte) string {
	var apps []string
	for name := range readings(payload) {
		apps = append(apps, name)
	}
	return "tick of the clock for " + strings.Join(apps, ", ")
}
