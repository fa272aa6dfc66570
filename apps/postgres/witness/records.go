package witness

import (
	"encoding/binary"
	"slices"
	"strings"
	"time"
)

// The layouts are in access/xlogrecord.h, xact.h and heapam_xlog.h, and in storage/standbydefs.h.
const (
	managerTransaction, managerStandby, managerHeap2, managerHeap = 1, 8, 9, 10

	opCommit, opPrepare, opAbort, opCommitPrepared           = 0x00, 0x10, 0x20, 0x30
	opInsert, opDelete, opUpdate, opHotUpdate, opMultiInsert = 0x00, 0x10, 0x20, 0x40, 0x50
	opLock, opInPlace                                        = 0x00, 0x70

	hasImage, hasHole, compressed = 0x10, 0x01, 0x1C // of a block, and of its image

	firstUserOID = 16384
	epochMicros  = 946684800_000000 // PostgreSQL counts from the year 2000

	maxRecordBytes = 32 << 20 // of a commit or an update in place; of other records, startBytes are enough
	startBytes     = 64
	maxChanges     = 1 << 18 // of all open transactions
)

// A change is one kind of action on one relation.
type change struct {
	verb     verb
	database uint32 // 0 for a catalogue of the whole cluster
	id       uint32 // the OID for alter, or else the number of the relation's file
}

// A transaction is what the WAL says about a transaction that is committed or prepared.
type transaction struct {
	xid, database uint32    // database 0: unknown
	at            time.Time // zero: it has not ended, but has made a database invalid
	invalid       string    // the name of that database; "": unknown
	prepared      bool
	reveals       bool // it is only the COMMIT PREPARED of a transaction with DDL
	replicated    bool // by a subscription
	incomplete    bool // changes may be missing
	changes       []change

	// What it has dropped.
	files, relations, databases []uint32
}

// A reader returns zeros after its end.
type reader []byte

func (r *reader) take(n int) reader {
	n = min(n, len(*r))
	taken := (*r)[:n]
	*r = (*r)[n:]
	return taken
}

func (r *reader) number(bytes int) int {
	var b [8]byte
	copy(b[:], r.take(bytes))
	return int(binary.LittleEndian.Uint64(b[:]))
}

func (r *reader) id() uint32      { return uint32(r.number(4)) }
func (r *reader) time() time.Time { return time.UnixMicro(epochMicros + int64(r.number(8))) }

// aligned takes n bytes, and their padding.
func (r *reader) aligned(n int) reader {
	defer r.take(-n & 7)
	return r.take(n)
}

// mainData moves to the data of a record without blocks.
func (r *reader) mainData() {
	const topLevelXid, origin, long, short = 252, 253, 254, 255
	for len(*r) > 0 {
		switch r.number(1) {
		case topLevelXid:
			r.take(4)
		case origin:
			r.take(2)
		case long:
			r.take(4)
			return
		case short:
			r.take(1)
			return
		}
	}
}

// firstBlock returns the database and the file of a record's first block.
func (r *reader) firstBlock() (database, file uint32) {
	if _, flags, _ := r.take(1), r.number(1), r.take(2); flags&hasImage != 0 {
		if _, image := r.take(4), r.number(1); image&hasHole != 0 && image&compressed != 0 {
			r.take(2)
		}
	}
	r.id() // the tablespace
	return r.id(), r.id()
}

// Read takes the next bytes of a record after its header of 24 bytes. offset is their place after the header.
// The witness ignores a record whose first bytes it has missed.
func (w *Witness) Read(header []byte, offset int, b []byte) {
	h := reader(header)
	length, xid, _, info, manager := h.number(4)-len(header), h.id(), h.take(8), h.number(1), h.number(1)
	most := startBytes
	inPlace := manager == managerHeap && info&0x70 == opInPlace
	if manager == managerTransaction || inPlace {
		most = maxRecordBytes
	}
	if offset == 0 {
		w.record = w.record[:0]
	}
	if offset == len(w.record) {
		w.record = append(w.record, b[:min(len(b), max(most-offset, 0))]...)
	}
	if offset+len(b) < length || len(w.record) != min(length, most) {
		return
	}
	r, op := reader(w.record), info&0x70
	if w.record = w.record[:0]; cap(w.record) > 1<<16 {
		w.record = nil
	}
	var c change
	switch {
	case inPlace:
		w.readInPlace(xid, r)
		return
	case manager == managerTransaction && op <= opCommitPrepared:
		w.end(transaction{xid: xid, incomplete: length > most}, info, r)
		return
	case xid == 0:
		return
	case manager == managerStandby && op == opLock: // ACCESS EXCLUSIVE
		r.mainData()
		r.take(8) // the number of locks, which is 1, and the transaction
		w.add(xid, change{alter, r.id(), r.id()})
		return
	case manager == managerHeap && op == opInsert, manager == managerHeap2 && op == opMultiInsert:
		c.verb = insert
	case manager == managerHeap && (op == opUpdate || op == opHotUpdate):
		c.verb = update
	case manager == managerHeap && op == opDelete:
		c.verb = remove
	default:
		return
	}
	c.database, c.id = r.firstBlock()
	w.add(xid, c)
}

// readInPlace finds the update with which DROP DATABASE marks its row of pg_database as invalid. The
// database is lost from that record on, whether or not a commit follows. No other shared catalogue
// is updated in place.
func (w *Witness) readInPlace(xid uint32, r reader) {
	const pageBytes, invalidLimit = 8192, -2
	block := r
	if database, _ := r.firstBlock(); database != 0 {
		return
	}
	r.id() // the block's number
	r.mainData()
	t := transaction{xid: max(xid, 1)} // it may have no id yet, and no process has 1
	if _, flags, _ := block.take(1), block.number(1), block.take(2); flags&hasImage != 0 {
		page := r.take(block.number(2))
		if block.take(2); block.number(1)&compressed != 0 {
			if xid != 0 { // VACUUM has none
				w.ended = append(w.ended, t)
			}
			return
		}
		item := page
		item.take(20 + 4*r.number(2))
		page.take(max(item.number(2)&0x7FFF-(pageBytes-len(page)), 0)) // the image lacks the page's free space
		r = page
		page.take(22)
		r.take(page.number(1)) // the row's header
	}
	if oid, name, _, limit := r.id(), r.take(64), r.take(12), r.id(); int32(limit) == invalidLimit {
		t.databases, t.invalid = []uint32{oid}, strings.TrimRight(string(name), "\x00")
		w.ended = append(w.ended, t)
	}
}

// add notes a change of a transaction or of a subtransaction. Without room, it forgets the changes of
// the open transactions, so that a huge one cannot keep later ones out.
func (w *Witness) add(xid uint32, c change) {
	if len(w.seen) == maxChanges {
		for open := range w.open {
			if w.overflow == 0 || int32(open-w.overflow) > 0 {
				w.overflow = open
			}
		}
		clear(w.open)
		clear(w.seen)
	}
	if key := (openChange{xid, c}); !w.seen[key] {
		w.seen[key], w.open[xid] = true, append(w.open[xid], c)
	}
}

// end reads the record of a COMMIT, a PREPARE, a COMMIT PREPARED or a ROLLBACK.
func (w *Witness) end(t transaction, info int, r reader) {
	const fileBytes, hasFlags = 12, 0x80
	const hasDatabase, hasChildren, hasFiles, hasInvalidations, hasOrigin, hasStatistics = 1 << 0, 1 << 1, 1 << 2, 1 << 3, 1 << 5, 1 << 8
	itemBytes := 12 // of the statistics that the transaction drops, which every relation has
	if w.major >= 18 {
		itemBytes = 16
	}
	var children, files, statistics reader
	r.mainData()
	if t.prepared = info&0x70 == opPrepare; t.prepared {
		h := r.take(72)
		_, t.database, t.at, _ = h.take(12), h.id(), h.time(), h.id()
		nChildren, nFiles, nAborted, nItems, _, nName := h.number(4), h.number(4), h.number(4), h.number(4), h.take(10), h.number(2)
		_, children, files = r.aligned(nName), r.aligned(4*nChildren), r.aligned(fileBytes*nFiles)
		_, statistics = r.aligned(fileBytes*nAborted), r.aligned(itemBytes*nItems)
	} else if t.at = r.time(); info&hasFlags != 0 {
		flags := r.number(4)
		list := func(flag, bytes int) reader {
			if flags&flag == 0 {
				return nil
			}
			return r.take(bytes * r.number(4))
		}
		if t.replicated = flags&hasOrigin != 0; flags&hasDatabase != 0 {
			t.database, _ = r.id(), r.id()
		}
		if info&0x70 == opCommitPrepared { // the PREPARE has got the notes
			if t.reveals = flags&hasInvalidations != 0; t.reveals {
				w.ended = append(w.ended, t)
			}
			return
		}
		children, files, statistics = list(hasChildren, 4), list(hasFiles, fileBytes), list(hasStatistics, itemBytes)
	}
	for xid := t.xid; xid != 0; xid = children.id() {
		for _, c := range w.open[xid] {
			delete(w.seen, openChange{xid, c})
			t.database = max(t.database, c.database)
		}
		t.changes = append(t.changes, w.open[xid]...)
		delete(w.open, xid)
	}
	for file := range slices.Chunk(files, fileBytes) {
		file.take(8)
		t.files = append(t.files, file.id())
	}
	for item := range slices.Chunk(statistics, itemBytes) {
		const ofDatabase, ofRelation = 1, 2
		if kind, database, oid := item.id(), item.id(), item.id(); kind == ofDatabase {
			t.databases = append(t.databases, database)
		} else if kind == ofRelation {
			t.relations = append(t.relations, oid)
		}
	}
	if age := int32(t.xid - w.overflow); w.overflow != 0 && age <= 0 {
		t.incomplete = true
	} else if age > 1<<30 { // before the numbers wrap around
		w.overflow = 0
	}
	if info&0x70 != opAbort {
		w.ended = append(w.ended, t)
	}
}
