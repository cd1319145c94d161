// What the admin API's lists have in common. The generated api.d.ts has all other types.

declare namespace Api {
  type Known = number | null | undefined

  interface Gaps {
    unreachable_brokers?: number[]
    missing_partitions?: number[]
    filtered?: boolean
  }
  interface List<T> extends Gaps {
    items: T[]
    next_page_token?: string | null
  }
}
