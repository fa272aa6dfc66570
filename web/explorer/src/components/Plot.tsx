import { useEffect, useRef } from 'preact/hooks'
import type uPlot from 'uplot'
import { segments } from '../node/live.ts'
import { theme } from '../theme.ts'

interface Props {
  /** What is drawn, in a sentence. */
  label: string
  /** Unix seconds, then one list of values for each line. */
  data: uPlot.AlignedData
  /** The rows of the table for readers who do not see the lines. */
  table: readonly (readonly [string, string])[]
}

/** Lines over time. The library is loaded when the first one is drawn. */
export function Plot({ label, data, table }: Props) {
  const box = useRef<HTMLDivElement>(null)
  const drawn = useRef<uPlot | undefined>(undefined)
  useEffect(() => {
    let gone = false
    const resize = new ResizeObserver(([entry]) => drawn.current?.setSize({ width: entry?.contentRect.width ?? 0, height: 184 }))
    const redraw = (): void => drawn.current?.redraw()
    const dark = matchMedia('(prefers-color-scheme: dark)')
    dark.addEventListener('change', redraw)
    const forget = theme.subscribe(() => setTimeout(redraw))
    void import('./plot.ts').then(async ({ plot }) => {
      await document.fonts.ready
      if (gone || box.current === null) return
      drawn.current = plot(box.current, data, () => segments.peek())
      resize.observe(box.current)
    })
    return () => {
      gone = true
      forget()
      dark.removeEventListener('change', redraw)
      resize.disconnect()
      drawn.current?.destroy()
      drawn.current = undefined
    }
  }, [data.length])
  useEffect(() => drawn.current?.setData(data), [data])
  return (
    <>
      <div class="plot" role="img" aria-label={label} ref={box} />
      <table class="seen">
        <caption>{label}</caption>
        <tbody>
          {table.map(([time, value]) => (
            <tr key={time}>
              <th scope="row">{time}</th>
              <td>{value}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </>
  )
}
