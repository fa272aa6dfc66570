// A reporter for Node's test runner that writes the JUnit which the summary reads. Node's own JUnit reporter omits the
// failure or skip of a test that has subtests, and copies control characters that XML forbids.

import { basename } from 'node:path'

const quote = (text) => `"${String(text).replace(/[\0-\x1f]/g, ' ').replace(/[&<"]/g, (c) => `&#${c.charCodeAt(0)};`)}"`

export default async function* report(events) {
  yield '<testsuites>\n'
  for await (const { type, data } of events) {
    if (type !== 'test:pass' && type !== 'test:fail') continue
    const result = type === 'test:fail' ? '<failure/>' : data.skip ? `<skipped message=${quote(data.skip)}/>` : ''
    yield `<testcase classname=${quote(basename(data.file ?? ''))} name=${quote(data.name)}>${result}</testcase>\n`
  }
  yield '</testsuites>\n'
}
