import { type ComponentChildren, Fragment } from 'preact'

/** A column: its heading, its value in a row, and the classes of its cells. "num" aligns right, and "wide" hides it on a phone. */
export type Column<T> = readonly [heading: string, cell: (row: T) => ComponentChildren, classes?: string]

interface Props<T> {
  label: string
  rows: readonly T[]
  columns: readonly Column<T>[]
  /** The sentence in place of a table without rows. */
  empty: ComponentChildren
  /** A second line of a row, over all columns. */
  below?: (row: T) => ComponentChildren
  /** Says what is left out. */
  foot?: string | false
}

const headingClasses = (classes = ''): string => classes.replace(/\b(?!num\b|wide\b)[\w-]+/g, '')

/** A plain table. */
export function Table<T>({ label, rows, columns, empty, below, foot }: Props<T>) {
  if (rows.length === 0) return <p class="sheet pad dim">{empty}</p>
  return (
    <div class="sheet" tabIndex={0} role="region" aria-label={`Table: ${label}`}>
      <table aria-label={label}>
        <thead>
          <tr>
            {columns.map(([heading, , classes]) => (
              <th key={heading} class={headingClasses(classes)}>
                {heading}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row, i) => {
            const second = below?.(row)
            return (
              <Fragment key={i}>
                <tr data-row>
                  {columns.map(([heading, cell, classes]) => (
                    <td key={heading} class={classes}>
                      {cell(row)}
                    </td>
                  ))}
                </tr>
                {second && (
                  <tr class="reason">
                    <td colSpan={columns.length}>{second}</td>
                  </tr>
                )}
              </Fragment>
            )
          })}
          {foot && (
            <tr class="gap">
              <td colSpan={columns.length} class="whole-words">
                {foot}
              </td>
            </tr>
          )}
        </tbody>
      </table>
    </div>
  )
}
