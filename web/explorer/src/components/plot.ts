import uPlot from 'uplot'
import 'uplot/dist/uPlot.min.css'
import { clockTime, moment } from '../format/time.ts'
import type { Segment } from '../node/forms.ts'
import { engineClass } from './Engine.tsx'

/** Resolves a colour of the theme, which a canvas cannot. */
function resolver(at: HTMLElement): (value: string) => string {
  const probe = at.appendChild(document.createElement('span'))
  return (value) => {
    probe.style.color = value
    return getComputedStyle(probe).color
  }
}

/** Draws lines in the colour of the engine that ordered at the time, with a vertical at each switch. The first line is filled. */
export function plot(at: HTMLElement, data: uPlot.AlignedData, segments: () => Segment[]): uPlot {
  const colour = resolver(at)
  const colourOf = (engine: string, alpha: number): string => colour(`color-mix(in srgb, var(--${engineClass(engine) || 'edge'}) ${alpha}%, transparent)`)
  const starts = (): { from: number; engine: string }[] => segments().map((s) => ({ from: Number(BigInt(s.baseMilliTimestamp)) / 1000, engine: s.engine }))

  /** A gradient with hard stops. */
  const paint = (alpha: number) => (u: uPlot) => {
    const { min, max } = u.scales['x'] ?? {}
    const lo = min ?? 0
    const hi = max ?? 1
    const all = starts()
    const left = u.valToPos(lo, 'x', true)
    const right = u.valToPos(hi, 'x', true)
    if (!(right > left) || all.length === 0) return colourOf(all.at(-1)?.engine ?? '', alpha)
    const gradient = u.ctx.createLinearGradient(left, 0, right, 0)
    all.forEach(({ from, engine }, i) => {
      for (const t of [from, all[i + 1]?.from ?? hi]) gradient.addColorStop(Math.min(1, Math.max(0, (t - lo) / (hi - lo))), colourOf(engine, alpha))
    })
    return gradient
  }

  const drawSwitches = (u: uPlot): void => {
    const { min = 0, max = 1 } = u.scales['x'] ?? {}
    u.ctx.save()
    u.ctx.strokeStyle = colour('var(--edge)')
    u.ctx.lineWidth = devicePixelRatio
    u.ctx.beginPath()
    for (const { from } of starts().slice(1)) {
      if (from <= (min ?? 0) || from >= (max ?? 1)) continue
      const x = Math.round(u.valToPos(from, 'x', true)) + 0.5
      u.ctx.moveTo(x, u.bbox.top)
      u.ctx.lineTo(x, u.bbox.top + u.bbox.height + 6 * devicePixelRatio)
    }
    u.ctx.stroke()
    u.ctx.restore()
  }

  /** Marks the values without neighbours, which no line reaches. */
  const points = (alpha: number): uPlot.Series.Points => ({
    show: false,
    size: 5,
    width: 0,
    fill: paint(alpha),
    filter: (u, line) => Array.from(u.data[line] ?? []).flatMap((value, i, all) => (value != null && all[i - 1] == null && all[i + 1] == null ? [i] : [])),
  })

  const stroke = (): string => colour('var(--dim)')
  const font = '12px "Plex Sans", system-ui, sans-serif'
  const lines = data.length - 1
  const u = new uPlot(
    {
      width: at.clientWidth,
      height: 184,
      padding: [8, 0, 0, 0],
      legend: { show: false },
      cursor: { sync: { key: 'time' }, points: { show: false }, drag: { x: false, y: false } },
      series: [
        {},
        ...Array.from({ length: lines }, (_, i): uPlot.Series =>
          i === 0 ? { stroke: paint(100), fill: paint(14), width: 1.75, points: points(100) } : { stroke: paint(55), width: 1.25, points: points(55) },
        ),
      ],
      axes: [
        {
          stroke,
          font,
          grid: { show: false },
          ticks: { show: false },
          size: 24,
          gap: 6,
          space: 90,
          values: (_u, times, _axis, _space, step) => times.map((t) => (step < 60 ? clockTime : moment)(new Date(t * 1000))),
        },
        { stroke, font, side: 1, size: 44, gap: 10, space: 36, grid: { stroke: () => colour('var(--rule)'), width: 1 }, ticks: { show: false } },
      ],
      scales: { x: { time: true }, y: { range: (_u, _lo, hi) => [0, Math.max(1, (hi ?? 0) * 1.15)] } },
      hooks: { draw: [drawSwitches] },
    },
    data,
    at,
  )
  return u
}
