package consensus

import "fmt"

// Describe returns a line for people about a record of app `log` that seg has ordered. The record
// may be void.
func Describe(seg Segment, r Record) string {
	switch {
	case IsSeal(r):
		s, err := DecodeSeal(r.Payload)
		if err != nil {
			return err.Error()
		}
		return fmt.Sprintf("seal: epoch %d with engine %s follows", s.Request.Epoch, s.Request.Spec.Engine)
	case IsStateReport(r):
		c, err := decodeStateReport(r.Payload)
		if err != nil {
			return err.Error()
		}
		return fmt.Sprintf("%s confirms the history up to lsn %d", seg.Spec.NameOf(c.Member), c.At)
	}
	return fmt.Sprintf("unknown record of %d bytes", len(r.Payload))
}
