ann = Author.create!(name: "Ann")
ann.posts.create!([{ title: "One", tags: %w[a b], facts: { words: 3 } }, { title: "Two" }])
Author.find_or_create_by!(name: "Bo").posts.create!(title: "Three")
p Author.create(name: "ANN").errors.full_messages
post = Post.find_by!(title: "One")
post.with_lock { post.update!(state: :published, price: 1.5) }
Author.transaction do
  Author.transaction(requires_new: true) { Author.new(name: "Bo").save!(validate: false) }
rescue ActiveRecord::RecordNotUnique => error
  puts error.message
end
now = Time.current
p Author.upsert_all([{ name: "Ann", created_at: now, updated_at: now }], unique_by: :name, returning: %w[name]).rows
p Post.published.where("? = ANY (tags)", "a").pluck(:id, :title, :state, :price, :tags, :facts, :lock_version)
p Author.eager_load(:posts).order(:name).limit(1).map { |author| [author.name, author.posts.size] }
Author.find_by!(name: "Bo").destroy!
p Post.group(:state).order(:state).count
p Post.connection.reset_pk_sequence!("posts")
Review.create!([{ verdict: :accept }, {}])
p Review.order(:verdict).pluck(:id, :verdict)
Post.delete_all # Only a superuser can load fixtures over rows that refer to each other.
