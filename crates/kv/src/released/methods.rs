/// Declares released methods that differ from the node's only in their name and in returning the released
/// [`Error`](crate::Error). Each line ends with the node's method. `boxed` stands for a `BoxFuture`.
#[doc(hidden)]
#[macro_export]
macro_rules! released_methods {
    ($($form:ident fn $name:ident $parameters:tt -> $output:ty = $method:ident;)*) => {
        $($crate::released_methods!(@$form $name $parameters $output, $method);)*
    };
    (@sync $name:ident ($($argument:ident: $type:ty),*) $output:ty, $method:ident) => {
        pub fn $name($($argument: $type),*) -> Result<$output, $crate::Error> {
            Self::$method($($argument),*).map_err($crate::Error::from)
        }
    };
    (@async $name:ident ($($argument:ident: $type:ty),*) $output:ty, $method:ident) => {
        pub async fn $name($($argument: $type),*) -> Result<$output, $crate::Error> {
            Self::$method($($argument),*).await.map_err($crate::Error::from)
        }
    };
    (@boxed $name:ident ($($argument:ident: $type:ty),*) $output:ty, $method:ident) => {
        #[inline]
        pub fn $name($($argument: $type),*) -> futures::future::BoxFuture<'_, Result<$output, $crate::Error>> {
            Box::pin(futures::TryFutureExt::err_into(Self::$method($($argument),*)))
        }
    };
}
