package replication

import (
	"encoding/binary"
	"fmt"
)

// A record XLOG_HEAP2_REWRITE (access/xlogrecord.h and heapam_xlog.h) has a header, some tags with
// values, an xl_heap_rewrite_mapping, and then bytes for a file.
const (
	transactionOffset = 4
	infoOffset        = 16
	managerOffset     = 17
	managerHeap2      = 9
	operationMask     = 0x70 // of the info; the operation is 0
	maxRewriteBytes   = 1 << 20

	tagTopTransaction, tagOrigin, tagLongData, tagShortData = 252, 253, 254, 255
)

var tagBytes = [256]int{tagTopTransaction: 5, tagOrigin: 3, tagLongData: 5, tagShortData: 2}

type rewriteMapping struct {
	Transaction, Database, Relation, _ uint32
	Offset                             int64
	_                                  uint64
	BeginLow, BeginHigh                uint32
}

// Mappings returns a visitor for the parts of WAL records, which calls write for each piece of a file
// in pg_logical/mappings. Decoding needs these files after VACUUM FULL has moved the rows of a
// catalogue, and a server without logical slots deletes them at each checkpoint.
func Mappings(write func(name string, offset int64, data []byte)) func(header []byte, offset int, part []byte) {
	var body []byte
	return func(header []byte, offset int, part []byte) {
		length := int(binary.LittleEndian.Uint32(header)) - len(header)
		if header[managerOffset] != managerHeap2 || header[infoOffset]&operationMask != 0 || length > maxRewriteBytes {
			return
		}
		if body = append(body[:offset], part...); len(body) < length {
			return
		}
		rest := body
		for tag := byte(0); tag < tagLongData; rest = rest[min(tagBytes[tag], len(rest)):] {
			if len(rest) == 0 || tagBytes[rest[0]] == 0 {
				return
			}
			tag = rest[0]
		}
		var m rewriteMapping
		if n, err := binary.Decode(rest, binary.LittleEndian, &m); err == nil {
			write(fmt.Sprintf("pg_logical/mappings/map-%x-%x-%X_%X-%x-%x", m.Database, m.Relation, m.BeginHigh, m.BeginLow,
				m.Transaction, binary.LittleEndian.Uint32(header[transactionOffset:])), m.Offset, rest[n:])
		}
	}
}
