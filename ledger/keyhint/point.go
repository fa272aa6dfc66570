package keyhint

import "slices"

// A point is on the curve y² = x³ + 7, or is (0, 0) for infinity. No point of the curve has y = 0,
// because the order of the group is odd.
type point struct{ x, y element }

// set reports whether x and y are the only encoding of a finite point of the curve. An address is the
// hash of these bytes, so x + p would be another sender with the same arithmetic.
func (p *point) set(x, y []byte) bool {
	var left, right element
	return p.x.setBytes(x) && p.y.setBytes(y) &&
		*left.mul(&p.y, &p.y) == *right.mul(&p.x, &p.x).mul(&right, &p.x).add(&right, &element{7})
}

func (p *point) isInfinity() bool { return p.y.isZero() }

// An adder makes many additions of points with one inversion (Montgomery's trick).
type adder struct{ waiting []addition }

type addition struct {
	to, from  *point
	rise, run element // of the line through the points; run is not 0
	product   element // of the runs up to this one
}

// add adds from to to, at the next flush or earlier. Until then, no other addition may use to.
func (a *adder) add(to, from *point) {
	if from.isInfinity() {
		return
	} else if to.isInfinity() {
		*to = *from
		return
	}
	n := len(a.waiting)
	a.waiting = slices.Grow(a.waiting, 1)[:n+1]
	w := &a.waiting[n]
	w.to, w.from = to, from
	w.rise.sub(&from.y, &to.y)
	if w.run.sub(&from.x, &to.x).isZero() {
		if !w.rise.isZero() { // opposite points
			*to, a.waiting = point{}, a.waiting[:n]
			return
		}
		w.rise.mul(&to.x, &to.x).mul(&w.rise, &element{3}) // equal points: the tangent
		w.run.add(&to.y, &to.y)
	}
	if n == 0 {
		w.product = w.run
	} else {
		w.product.mul(&a.waiting[n-1].product, &w.run)
	}
}

func (a *adder) flush() {
	if len(a.waiting) == 0 {
		return
	}
	var inverse, slope, x, y element
	inverse.invert(&a.waiting[len(a.waiting)-1].product)
	for i := len(a.waiting) - 1; i >= 0; i-- {
		w := &a.waiting[i]
		if slope.mul(&w.rise, &inverse); i > 0 {
			inverse.mul(&inverse, &w.run)
			slope.mul(&slope, &a.waiting[i-1].product)
		}
		x.mul(&slope, &slope).sub(&x, &w.to.x).sub(&x, &w.from.x)
		y.sub(&w.to.x, &x).mul(&y, &slope)
		w.to.x = x
		w.to.y.sub(&y, &w.to.y)
	}
	a.waiting = a.waiting[:0]
}

// A jacobian is the point (x/z², y/z³), or infinity if z is 0. It serves additions that depend on each
// other, because it needs no inversion (Guide to Elliptic Curve Cryptography, §3.2.2).
type jacobian struct{ x, y, z element }

func (p *jacobian) double() {
	if p.z.isZero() {
		return
	}
	var m, s, t element
	m.mul(&p.x, &p.x).add(&m, t.add(&m, &m)) // 3x²
	t.add(&p.y, &p.y)
	p.z.mul(&p.z, &t)
	t.mul(&t, &p.y)             // 2y²
	s.mul(&t, &p.x).add(&s, &s) // 4xy²
	t.mul(&t, &t).add(&t, &t)   // 8y⁴
	p.x.mul(&m, &m).sub(&p.x, &s).sub(&p.x, &s)
	p.y.sub(&s, &p.x).mul(&p.y, &m).sub(&p.y, &t)
}

func (p *jacobian) add(q *point) {
	if q.isInfinity() {
		return
	} else if p.z.isZero() {
		*p = jacobian{q.x, q.y, element{1}}
		return
	}
	var run, rise, square, cube element
	square.mul(&p.z, &p.z)
	run.mul(&q.x, &square).sub(&run, &p.x)
	rise.mul(&q.y, &square).mul(&rise, &p.z).sub(&rise, &p.y)
	if run.isZero() && rise.isZero() {
		p.double()
		return
	}
	p.z.mul(&p.z, &run) // 0 for opposite points
	cube.mul(square.mul(&run, &run), &run)
	square.mul(&square, &p.x)
	p.x.mul(&rise, &rise).sub(&p.x, &cube).sub(&p.x, &square).sub(&p.x, &square)
	cube.mul(&cube, &p.y)
	p.y.sub(&square, &p.x).mul(&p.y, &rise).sub(&p.y, &cube)
}
