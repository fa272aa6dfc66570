import { save } from './save.ts'

/** A cell that no spreadsheet takes for a formula. */
const cell = (text: string): string => `"${(/^[=+\-@\t\r]/.test(text) && !/^-?[\d.]+$/.test(text) ? `'${text}` : text).replaceAll('"', '""')}"`

export const toCSV = (rows: readonly (readonly string[])[]): string => rows.map((row) => row.map(cell).join(',')).join('\r\n')

/** Saves rows as a file. */
export const saveCSV = (name: string, rows: readonly (readonly string[])[]): void => save(name, toCSV(rows), 'text/csv')
