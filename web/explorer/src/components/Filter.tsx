import type { ComponentChildren } from 'preact'
import { go, place } from '../place.ts'
import { withQuery } from '../url.ts'

/** A form whose fields become the page's parameters. It drops all other parameters but those in keep. */
export function Filter({ action, keep = [], children }: { action: string; keep?: string[]; children: ComponentChildren }) {
  const { path, query } = place.value
  const submit = (event: SubmitEvent): void => {
    event.preventDefault()
    const fields = [...new FormData(event.currentTarget as HTMLFormElement)].map(([name, value]) => [name, String(value) || undefined])
    go(withQuery(path, new URLSearchParams([...query].filter(([name]) => keep.includes(name))), Object.fromEntries(fields)), { keepScroll: true })
  }
  return (
    <form class="in ask" onSubmit={submit}>
      {children}
      <button class="btn">{action}</button>
    </form>
  )
}

/** A text in a Filter, which begins as the page's parameter of this name. */
export function Field({ name, label, hint = label, list }: { name: string; label: string; hint?: string; list?: string }) {
  const value = place.value.query.get(name) ?? ''
  return <input key={value} class="box mono" name={name} aria-label={label} placeholder={hint} defaultValue={value} list={list} autocomplete="off" spellcheck={false} />
}

/** Field for a choice among [value, text]. A choice submits the form. */
export function Select({ name, label, options }: { name: string; label: string; options: readonly (readonly [string, string])[] }) {
  const value = place.value.query.get(name) ?? ''
  return (
    <select name={name} aria-label={label} value={value} onChange={(event) => event.currentTarget.form?.requestSubmit()}>
      {options.map(([option, text]) => (
        <option key={option} value={option}>
          {text}
        </option>
      ))}
    </select>
  )
}
